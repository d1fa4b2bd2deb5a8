//! Takes the password out of a connection string, because every user of a machine can read command
//! lines. The syntax is that of libpq's fe-connect.c.

/// Returns the string without its password, and the password.
#[must_use]
pub fn split_password(conninfo: &str) -> (String, Option<Vec<u8>>) {
    match conninfo.split_once("://") {
        Some(("postgres" | "postgresql", rest)) => of_uri(rest),
        _ => of_pairs(conninfo),
    }
}

fn of_uri(mut rest: &str) -> (String, Option<Vec<u8>>) {
    let (mut kept, mut password) = (String::from("postgresql://"), None);
    if let Some((login, after)) = rest
        .split_once('@')
        .filter(|(login, _)| !login.contains('/'))
    {
        let mut parts = login.splitn(2, ':');
        kept.extend([parts.next().unwrap_or_default(), "@"]);
        (password, rest) = (parts.next(), after);
    }
    let (place, parameters) = rest.split_once('?').unwrap_or((rest, ""));
    kept.push_str(place);
    let mut separator = "?";
    for parameter in parameters.split_terminator('&') {
        match parameter.strip_prefix("password=") {
            Some(value) => password = Some(value),
            None => kept.extend([std::mem::replace(&mut separator, "&"), parameter]),
        }
    }
    (kept, password.map(percent_decoded))
}

fn percent_decoded(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let byte = part
            .get(..2)
            .and_then(|hex| u8::from_str_radix(hex, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend(part.bytes().skip(byte.map_or(0, |_| 2)));
    }
    bytes
}

fn of_pairs(mut rest: &str) -> (String, Option<Vec<u8>>) {
    let (mut kept, mut password) = (String::new(), None);
    while let Some((key, after)) = rest.split_once('=') {
        let (value, after) = value(after.trim_ascii_start());
        match key.trim() {
            "password" => password = Some(value.into()),
            _ => kept.push_str(&rest[..rest.len() - after.len()]),
        }
        rest = after;
    }
    (kept + rest, password)
}

/// Returns the value at the front of `text`, and what follows it.
fn value(text: &str) -> (String, &str) {
    let quoted = text.strip_prefix('\'');
    let (mut letters, mut value) = (quoted.unwrap_or(text).chars(), String::new());
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => value.extend(letters.next()),
            '\'' if quoted.is_some() => break,
            space if space.is_ascii_whitespace() && quoted.is_none() => break,
            letter => value.push(letter),
        }
    }
    (value, letters.as_str())
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_password_is_taken_out() {
        for (given, kept, password) in [
            ("host=a password=b user=c", "host=a user=c", Some("b")),
            (r"password = 'a \'b' host=c", " host=c", Some("a 'b")),
            ("user='password=a'", "user='password=a'", None),
            (
                "postgres://u:a%40b@h:1/d",
                "postgresql://u@h:1/d",
                Some("a@b"),
            ),
            (
                "postgresql://h?password=a&port=1",
                "postgresql://h?port=1",
                Some("a"),
            ),
            ("postgresql://h:1/a@b", "postgresql://h:1/a@b", None),
        ] {
            assert_eq!(
                super::split_password(given),
                (kept.into(), password.map(Vec::from))
            );
        }
    }
}
