//! Which names a definition mentions, by itself or through the functions, types and tables that it
//! uses.
//!
//! This looks at words, and knows no language. So it may find too much. What it misses is refused
//! when the code reads it.

use std::collections::BTreeSet;

/// The names with a dot, such as those of custom parameters, in lower case.
#[derive(Debug)]
pub struct Mentions(BTreeSet<Vec<u8>>);

/// What a name may stand for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// Also an operator or an aggregate.
    Function,
    /// Also that of a table's rows.
    Type,
    /// A table or a view that is queried.
    Relation,
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// The end of a text, as far as it consists of such bytes.
fn tail(text: &[u8], belongs: impl Fn(u8) -> bool) -> &[u8] {
    text.rsplit(|byte| !belongs(*byte)).next().unwrap_or(text)
}

/// The names that stand before a parenthesis, and the operators. A dollar sign may belong to a
/// name, or quote a body.
fn callees(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let before = text.split_inclusive(|byte| *byte == b'(');
    let before = before.filter_map(|part| Some(part.strip_suffix(b"(")?.trim_ascii_end()));
    let names = before.flat_map(|part| match part.strip_suffix(b"\"") {
        Some(quoted) => vec![tail(quoted, |byte| byte != b'"').to_vec()],
        None => vec![
            tail(part, is_of_word).to_ascii_lowercase(),
            tail(part, |byte| is_of_word(byte) || byte == b'$').to_ascii_lowercase(),
        ],
    });
    let operators = text.split(|byte| !b"+-*/<>=~!@#%^&|`?".contains(byte));
    (names.chain(operators.map(<[u8]>::to_vec))).filter(|name| !name.is_empty())
}

/// All words, and all that may be a name in quotes.
fn words(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let plain = text.split(|byte| !is_of_word(*byte));
    let with_dollars = text.split(|byte| !is_of_word(*byte) && *byte != b'$');
    let quoted = text.split(|byte| *byte == b'"').map(<[u8]>::to_vec);
    let all = (plain.chain(with_dollars).map(<[u8]>::to_ascii_lowercase)).chain(quoted);
    all.filter(|word| !word.is_empty())
}

/// Words, names in quotes, and single other bytes.
fn tokens(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        text = text.trim_ascii_start();
        let length = match text.split_first()? {
            (b'"', rest) => rest
                .iter()
                .position(|b| *b == b'"')
                .map_or(1, |end| end + 2),
            _ => text.iter().take_while(|b| is_of_word(**b)).count().max(1),
        };
        text.split_off(..length)
    })
}

/// The names that stand where a query reads a relation. A policy often has a secret's name, so a
/// variable with the name of its table must not count.
fn queried(text: &[u8]) -> Vec<Vec<u8>> {
    let (mut names, mut is_in_list, mut is_next, mut was_name) = (Vec::new(), false, false, false);
    for token in tokens(text) {
        let word = token.to_ascii_lowercase();
        let follows_name = std::mem::take(&mut was_name);
        match &*word {
            b"from" | b"join" => (is_in_list, is_next) = (true, true),
            b"table" => is_next = true,
            b"select" | b"where" | b"group" | b"order" | b"into" | b";" => {
                (is_in_list, is_next) = (false, false)
            }
            b"," => is_next = is_in_list,
            b"." => is_next = follows_name,
            b"only" => {}
            b"(" => is_next &= is_in_list,
            _ if std::mem::take(&mut is_next) => {
                let quoted = token
                    .strip_prefix(b"\"")
                    .and_then(|t| t.strip_suffix(b"\""));
                names.push(quoted.map_or(word, <[u8]>::to_vec));
                was_name = true;
            }
            _ => {}
        }
    }
    names
}

fn dotted_names(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let split =
        move |more: &'static [u8]| text.split(move |b| !is_of_word(*b) && !more.contains(b));
    let names = split(b".").chain(split(b".$"));
    let names = names.filter(|name| name.contains(&b'.'));
    names.map(|name| name.strip_suffix(b".").unwrap_or(name).to_ascii_lowercase())
}

impl Mentions {
    /// Begins with `texts`. `definitions` gives those of the objects with a name.
    pub fn of<E>(
        mut texts: Vec<Vec<u8>>,
        mut definitions: impl FnMut(Kind, &[u8]) -> Result<Vec<Vec<u8>>, E>,
    ) -> Result<Mentions, E> {
        let (mut asked, mut found) = (BTreeSet::new(), BTreeSet::new());
        while let Some(text) = texts.pop() {
            found.extend(dotted_names(&text));
            let functions = callees(&text).map(|name| (Kind::Function, name));
            let types = words(&text).map(|name| (Kind::Type, name));
            let relations = queried(&text)
                .into_iter()
                .map(|name| (Kind::Relation, name));
            for object in functions.chain(types).chain(relations) {
                if !asked.contains(&object) {
                    texts.extend(definitions(object.0, &object.1)?);
                    asked.insert(object);
                }
            }
        }
        Ok(Mentions(found))
    }

    /// Whether this name is among them, in whatever case.
    #[must_use]
    pub fn has(&self, name: &[u8]) -> bool {
        self.0.contains(&name.to_ascii_lowercase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relation_counts_only_where_it_is_queried() {
        let text = r#"f(account text) RETURNS TABLE(id int, note text) AS $$SELECT account, x
            FROM ONLY s.A one, ("B b" JOIN c ON one.v = c.v) WHERE g(account, 1); TABLE d$$"#;
        let names = queried(text.as_bytes());
        let names = Vec::from_iter(names.iter().map(|name| String::from_utf8_lossy(name)));
        assert_eq!(names, ["s", "a", "B b", "c", "d"]);
    }

    #[test]
    fn calls_are_followed_and_only_whole_names_count() {
        let functions = [
            (
                "outer",
                "$$OUTER(1) + s.\"In ner\"(2) -- reads App.Tenant.$$",
            ),
            (
                "In ner",
                "SELECT outer (current_setting('app.key_id')) ## 1",
            ),
            ("##", "SELECT current_setting('app.us$d')"),
            ("decrypt", "SELECT current_setting('app.key')"),
        ];
        let types = [("code", "\"Odd one\""), ("Odd one", "app.odd, code")];
        let definitions = |kind, wanted: &[u8]| {
            let all = match kind {
                Kind::Function => &functions[..],
                Kind::Type => &types,
                Kind::Relation => &[],
            };
            let found = all.iter().filter(|f| f.0.as_bytes() == wanted);
            Ok::<_, ()>(found.map(|f| f.1.into()).collect())
        };
        let index = "public.outer(decrypt)::CODE";
        let mentions = Mentions::of(vec![index.into()], definitions).expect("no error");
        let names = ["app.tenant", "APP.KEY_ID", "app.us$d", "app.odd", "app.key"];
        let has = names.map(|name| mentions.has(name.as_bytes()));
        assert_eq!(has, [true, true, true, true, false]);
    }
}
