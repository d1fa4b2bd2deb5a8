//! What has gone wrong with a login or a statement.

use std::fmt;

/// An error of libpq, or of the server.
#[derive(Clone, Debug)]
pub struct Error {
    /// The SQLSTATE, if the server has answered with this error.
    pub code: Option<String>,
    /// The message, with its DETAIL and HINT.
    pub message: String,
    /// Whether the server has asked for a password, and there was none.
    pub needs_password: bool,
}

impl Error {
    /// An error that does not come from a statement.
    pub fn new(message: impl fmt::Display) -> Error {
        Error {
            code: None,
            message: message.to_string().trim_end().to_owned(),
            needs_password: false,
        }
    }

    /// Takes the first SQLSTATE out of a verbose message, and leaves the usual one.
    pub(super) fn of_verbose(message: &str) -> Error {
        let mut first = None;
        let lines = message
            .lines()
            .filter(|line| !line.starts_with("LOCATION:  "));
        let lines = Vec::from_iter(lines.map(|line| match split_at_code(line) {
            Some((severity, code, text)) => {
                first.get_or_insert(code);
                format!("{severity}:  {text}")
            }
            None => line.to_owned(),
        }));
        Error {
            code: first.map(Into::into),
            ..Error::new(lines.join("\n"))
        }
    }

    /// Whether the SQLSTATE is one of these, or in one of these classes.
    #[must_use]
    pub fn is_any(&self, codes: &[&str]) -> bool {
        let code = self.code.as_deref().unwrap_or_default();
        codes.iter().any(|start| code.starts_with(start))
    }

    /// Whether the server does not let this user into this database.
    #[must_use]
    pub fn refuses_login(&self) -> bool {
        self.needs_password || self.is_any(&["28", "3D000"])
    }

    /// Whether the server is full or closed, whoever connects.
    #[must_use]
    pub fn refuses_all(&self) -> bool {
        self.is_any(&["53300", "57P03"])
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(code) = &self.code {
            write!(f, "{code}: ")?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

/// Splits a line such as `FATAL:  28P01: password authentication failed`.
fn split_at_code(line: &str) -> Option<(&str, &str, &str)> {
    let (severity, rest) = line.split_once(":  ")?;
    let (code, text) = rest.split_once(": ")?;
    let is_of_code = |byte: u8| byte.is_ascii_digit() || byte.is_ascii_uppercase();
    (code.len() == 5 && code.bytes().all(is_of_code)).then_some((severity, code, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_has_its_first_code_in_any_language() {
        let error = Error::of_verbose(
            "connection to server at \"::1\" failed: SCHWERWIEGEND:  57P03: es startet\n\
             DETAIL:  Eins: zwei.\nLOCATION:  InitPostgres, postinit.c:9\n\
             connection to server at \"b\" failed: FATAL:  28000: no entry\n",
        );
        assert!(error.refuses_all() && !error.refuses_login());
        assert_eq!(
            error.message,
            "connection to server at \"::1\" failed: SCHWERWIEGEND:  es startet\n\
             DETAIL:  Eins: zwei.\n\
             connection to server at \"b\" failed: FATAL:  no entry"
        );
        assert_eq!(Error::of_verbose("failed: Connection refused").code, None);
    }
}
