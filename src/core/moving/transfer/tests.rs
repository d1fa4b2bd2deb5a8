//! Tests of both ends of a copy, over a link that counts in milliseconds.

use super::*;

fn over_the_wire(frame: &Frame) -> Frame {
    let bytes = frame.encode(9);
    assert!(Side::of(&bytes) == Some(Side::Transfer) && Frame::decode(bytes.slice(..17)).is_none());
    let (transfer, frame) = Frame::decode(bytes).unwrap();
    assert_eq!(transfer, 9);
    frame
}

#[derive(Default)]
struct Link {
    /// Time in one direction.
    delay: u64,
    /// The limits of the sender and of the receiver.
    rates: [Option<u64>; 2],
    /// When it loses all frames.
    down: std::ops::Range<u64>,
    /// Whether the receiver is of release 0.5.0.
    offers_nothing: bool,
    /// Bytes that the receiver's disk takes in a millisecond, if it is slow.
    disk: Option<usize>,
    /// The most bytes that were under way.
    most: u64,
}

impl Link {
    /// Copies so many megabytes, and returns the time that it took.
    fn copy(&mut self, megabytes: usize) -> u64 {
        let pattern = Vec::from_iter(0..251_u8);
        let data = pattern.repeat((megabytes << 20) / pattern.len());
        let (mut source, mut sink) = (&data[..], vec![0; data.len()]);
        let (mut sending, mut receiving) = (Sending::default(), Receiving::default());
        let mut ways = [VecDeque::new(), VecDeque::new()];
        ways[1].extend((!self.offers_nothing).then_some((0, OFFER)));
        for now in 0.. {
            let (time, mut frames) = (Duration::from_millis(now), [Vec::new(), Vec::new()]);
            if self.down.contains(&now) {
                ways.iter_mut().for_each(VecDeque::clear);
            }
            while let Some((_, frame)) = ways[0].pop_front_if(|(due, _)| *due <= now) {
                receiving.take(over_the_wire(&frame)).unwrap();
            }
            while let Some((_, frame)) = ways[1].pop_front_if(|(due, _)| *due <= now) {
                sending.take(over_the_wire(&frame), time).unwrap();
            }
            if now % TICK_MS == 0 {
                frames[0].push(sending.tick(self.rates[0]).unwrap());
                frames[1].extend(receiving.tick(self.rates[1]).unwrap());
            }
            sending.pump(&mut source, time, &mut frames[0]).unwrap();
            let free = &mut sink[receiving.passed_on as usize..];
            let room = self.disk.map_or(free.len(), |most| most.min(free.len()));
            frames[1].extend(receiving.pump(&mut &mut free[..room]).unwrap());
            self.most = self.most.max(sending.sent - receiving.passed_on);
            if receiving.is_done() {
                assert!(sink == data);
                return now;
            }
            for (way, frames) in ways.iter_mut().zip(frames) {
                way.extend(frames.into_iter().map(|frame| (now + self.delay, frame)));
            }
        }
        unreachable!("the loop ends with the copy")
    }
}

fn with_delay(delay: u64) -> Link {
    Link {
        delay,
        ..Link::default()
    }
}

#[test]
fn the_window_grows_on_a_long_link_unless_the_receiver_offers_none() {
    let (mut new, mut old) = (with_delay(10), with_delay(10));
    old.offers_nothing = true;
    assert!(new.copy(100) * 4 < old.copy(100));
    assert!(new.most <= WINDOW_BYTES_MAX + CHUNK_BYTES as u64);
    assert!(old.most <= WINDOW_BYTES_MIN + CHUNK_BYTES as u64);
}

#[test]
fn either_end_can_limit_the_rate_and_little_waits_then() {
    for rates in [[Some(1 << 20), None], [None, Some(1 << 20)]] {
        let mut link = Link {
            rates,
            ..with_delay(1)
        };
        let took = link.copy(5);
        assert!((4800..5300).contains(&took), "{took}");
        assert!(link.most <= WINDOW_BYTES_MIN + CHUNK_BYTES as u64);
    }
}

#[test]
fn a_slow_receiver_gets_all_bytes_and_holds_the_sender_back() {
    let mut link = Link {
        disk: Some(1000),
        ..with_delay(1)
    };
    assert!(link.copy(5) > 5000);
    assert!(link.most <= WINDOW_BYTES_MIN + CHUNK_BYTES as u64);
}

#[test]
fn a_copy_goes_on_after_its_connection_was_lost() {
    for from in [15, 25, 95, 205] {
        let mut link = Link {
            down: from..20_000,
            ..with_delay(10)
        };
        assert!(link.copy(20) < 21_500);
    }
}

#[test]
fn progress_has_a_total_if_the_sender_tells_it_and_never_passes_it() {
    let mut receiving = Receiving {
        passed_on: 3 << 20,
        ..Receiving::default()
    };
    receiving.ticks.all = 60 * TICKS_PER_SECOND;
    assert!(receiving.progress().starts_with("3 MB of"));
    let rest = "3 of about 40 MB of a new copy are here, and the rest takes about 12 min";
    for (size, text) in [(40, rest), (2, "3 of about 3 MB of a new copy are here")] {
        let frame = over_the_wire(&Frame::Size(size << 20));
        receiving.take(frame).unwrap();
        assert_eq!(receiving.progress(), text);
    }
}

#[test]
fn silence_or_a_gap_that_stays_ends_the_transfer() {
    let (mut sending, mut receiving) = (Sending::default(), Receiving::default());
    let (now, lost) = (Duration::ZERO, &mut Vec::new());
    sending.pump(&mut &b"lost"[..], now, lost).unwrap();
    for _ in 0..SILENCE_TICKS.0 {
        receiving.take(sending.tick(None).unwrap()).unwrap();
        receiving.tick(None).unwrap();
    }
    assert!(receiving.tick(None).is_err() && sending.tick(None).is_err());
    assert!(sending.take(Frame::Ack(5), now).is_err());
    let close = over_the_wire(&Frame::Close("why".into()));
    assert_eq!(sending.take(close, now), Err("why".into()));
}

#[test]
fn a_source_that_hangs_ends_the_transfer_but_a_checkpoint_may_take_longer() {
    struct Hung;
    impl Read for Hung {
        fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
            Err(ErrorKind::WouldBlock.into())
        }
    }
    let ticks_until_end = |first: &[u8]| {
        let (mut sending, mut source) = (Sending::default(), Read::chain(first, Hung));
        let mut goes_on = || {
            sending.pump(&mut source, Duration::ZERO, &mut Vec::new())?;
            sending.take(Frame::Ack(first.len() as u64), Duration::ZERO)?;
            sending.tick(None)
        };
        (0..2 * SILENCE_TICKS.1)
            .take_while(|_| goes_on().is_ok())
            .count() as u64
    };
    assert_eq!(
        (ticks_until_end(b"begun"), ticks_until_end(b"")),
        SILENCE_TICKS
    );
}
