//! Daemons that can't be used: errors name phase and cause.

use crate::server::{SHORT, TIMEOUT, refusal};
use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpListener};

fn listen(engine: &str) -> (TcpListener, String) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let address = listener.local_addr().expect("an address");
    (listener, format!("{engine}:node=1;daemon={address}"))
}

#[test]
fn a_silent_daemon_times_out() {
    for (engine, phase) in [
        ("spread", "log in"),
        ("ensemble", "join"),
        ("appia", "log in"),
    ] {
        let (_listener, gcs) = listen(engine);
        // On a busy machine the time can be over earlier.
        let mut errors = (0..20).map(|_| refusal(&gcs, SHORT));
        let error = errors.find(|e| e.contains(phase)).expect(phase);
        assert!(error.ends_with(": timed out after 0.1 s"), "{error}");
    }
}

#[test]
fn a_wrong_answer_is_named() {
    // With the answer to each connection.
    let cases: [(&str, &[&[u8]], &str, &str); 7] = [
        ("spread", &[b"\xf9"], "log in", "another version"),
        ("spread", &[b"\xfa", b"\xfd"], "log in", "too many clients"),
        ("spread", &[b"\x06PWORD "], "log in", "method NULL"),
        ("spread", &[b"\x05NULL \xf7"], "log in", "authentication"),
        ("ensemble", &[b"HTTP/1.1 400"], "join", "another protocol"),
        ("appia", &[b"HTTP/1.1 400"], "log in", "another protocol"),
        ("appia", &[b"PGRA\0\0\0\x02"], "log in", "version: 2"),
    ];
    for (engine, answers, phase, cause) in cases {
        let (listener, gcs) = listen(engine);
        std::thread::spawn(move || {
            for answer in answers {
                let (mut socket, _) = listener.accept().expect("a client");
                socket.write_all(answer).expect("a client");
                let _ = io::copy(&mut socket, &mut io::sink());
            }
        });
        let error = refusal(&gcs, TIMEOUT);
        assert!(error.starts_with(&format!("could not {phase}")), "{error}");
        assert!(error.contains(cause), "{error}");
    }
}
