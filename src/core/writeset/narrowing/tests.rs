use super::*;
use proptest::prelude::*;

const EQUAL: u16 = 3;

fn btree(input_type: u32, collation: Collation) -> IndexColumn {
    IndexColumn {
        method: oid::BTREE,
        family: oid::TEXT_OPS,
        input_type,
        equal: Some(EQUAL),
        collation,
    }
}

fn condition(strategy: u16, other_type: Option<u32>, value: i64) -> Condition {
    Condition {
        strategy,
        other_type,
        operand: Operand::Value(value as usize),
    }
}

fn narrows(column: IndexColumn, strategy: u16, other: u32) -> bool {
    column.allowed([condition(strategy, Some(other), 5)].into_iter()) != Allowed::Any
}

#[test]
fn a_name_narrows_a_search_of_text_only_where_equal_text_has_equal_bytes() {
    for [own, other] in [[oid::TEXT, oid::NAME], [oid::NAME, oid::TEXT]] {
        let with = |collation| narrows(btree(own, collation), EQUAL, other);
        assert!(with(Collation::Bytewise) && with(Collation::Deterministic));
        assert!(!with(Collation::Nondeterministic));
    }
}

#[test]
fn a_date_says_nothing_about_a_time_although_both_are_integers() {
    let times = [oid::DATE, oid::TIMESTAMP, oid::TIMESTAMPTZ];
    for (own, other) in times.into_iter().zip(times.into_iter().cycle().skip(1)) {
        let column = btree(own, Collation::Bytewise);
        assert!(!narrows(column, EQUAL, other) && !narrows(column, LESS, other));
    }
}

#[test]
fn a_family_of_the_user_has_no_order_and_no_other_type() {
    let built_in = btree(oid::INT4, Collation::Bytewise);
    assert!(narrows(built_in, EQUAL, oid::INT8) && narrows(built_in, LESS, oid::INT8));
    let column = IndexColumn {
        family: FIRST_NORMAL_OID,
        ..built_in
    };
    assert!(!narrows(column, EQUAL, oid::INT8) && !narrows(column, LESS, oid::INT8));
}

#[test]
fn text_has_ranges_only_where_it_is_sorted_by_bytes() {
    let text = Some(Order::Bytes(BytesType::Text));
    assert_eq!(btree(oid::TEXT, Collation::Bytewise).order(), text);
    let local = btree(oid::TEXT, Collation::Deterministic);
    assert_eq!(local.order(), None);
    let family = oid::TEXT_PATTERN_OPS;
    assert_eq!(IndexColumn { family, ..local }.order(), text);
    assert_eq!(btree(oid::NAME, Collation::Bytewise).order(), None);
    assert_eq!(condition(LESS, Some(oid::NAME), 5).bound(), None);
}

#[test]
fn null_finds_nothing_and_a_test_for_null_tells_nothing() {
    let column = btree(oid::INT4, Collation::Bytewise);
    for strategy in [EQUAL, LESS] {
        let with = |operand| {
            let base = condition(strategy, None, 0);
            column.allowed([Condition { operand, ..base }].into_iter())
        };
        assert_eq!(with(Operand::Null), Allowed::Nothing);
        assert_eq!(with(Operand::Other), Allowed::Any);
    }
}

#[test]
fn only_a_contained_document_is_found_by_one_of_its_entries() {
    let gin = |input_type| IndexColumn {
        method: oid::GIN,
        ..btree(input_type, Collation::Bytewise)
    };
    let telling = |of, strategy| gin(of).telling_entries(strategy, &[1, 2]);
    assert_eq!(telling(oid::JSONB, CONTAINS), Some(&[2][..]));
    assert_eq!(telling(oid::JSONB, CONTAINS + 3), Some(&[1, 2][..]));
    assert_eq!(telling(oid::ANYARRAY, CONTAINS), Some(&[1, 2][..]));
    assert_eq!(gin(oid::JSONB).telling_entries::<u8>(CONTAINS, &[]), None);
    assert!(gin(oid::ANYARRAY).hashes_entries(oid::UUID));
    assert!(!gin(oid::ANYARRAY).hashes_entries(oid::NUMERIC));
}

/// Members of different releases compare the keys that are made of these.
#[test]
fn golden_bytes_of_numbers() {
    for (number, order) in [
        (f64::NEG_INFINITY, 0x0000_0000_0000_000f_u64),
        (-1.5, 0x577f_ffff_ffff_ffff),
        (0.0, 0x8000_0000_0000_0000),
        (1.5, 0xa880_0000_0000_0000),
        (f64::INFINITY, 0xffff_ffff_ffff_fff0),
        (f64::NAN, u64::MAX),
    ] {
        assert_eq!(numeric_bytes(number), order.to_be_bytes(), "{number}");
    }
}

fn integer() -> impl Strategy<Value = i64> {
    let edges = [
        i64::MIN + 2,
        i32::MIN.into(),
        0,
        i32::MAX.into(),
        i64::MAX - 2,
    ];
    (prop::sample::select(edges.to_vec()), -2..=2_i64).prop_map(|(edge, step)| edge + step)
}

proptest! {
    #[test]
    fn a_range_has_exactly_the_values_that_meet_all_conditions(
        is_small: bool,
        limits in prop::collection::vec((prop::sample::select(&[LESS, LESS_EQUAL, GREATER_EQUAL, GREATER][..]), integer()), 1..4),
        value in integer(),
    ) {
        let (own, other) = if is_small { (oid::INT4, Some(oid::INT8)) } else { (oid::INT8, None) };
        let conditions = limits.iter().map(|(strategy, limit)| condition(*strategy, other, *limit));
        let is_allowed = match btree(own, Collation::Bytewise).allowed(conditions) {
            Allowed::Range(low, high) => (low..=high).contains(&value),
            other => { prop_assert_eq!(other, Allowed::Nothing); false }
        };
        let meets = |(strategy, limit): &(u16, i64)| match *strategy {
            LESS => value < *limit,
            LESS_EQUAL => value <= *limit,
            GREATER_EQUAL => value >= *limit,
            _ => value > *limit,
        };
        let exists = !is_small || i32::try_from(value).is_ok();
        prop_assert_eq!(is_allowed, exists && limits.iter().all(meets));
    }

    #[test]
    fn the_bytes_of_numbers_never_reverse_their_order(a: f64, b: f64, is_near: bool) {
        let b = if is_near { a.next_up() } else { b };
        prop_assert!(a >= b || numeric_bytes(a) <= numeric_bytes(b));
    }
}
