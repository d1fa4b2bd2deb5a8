//! Writes JSON.

use std::fmt;

/// The text of a JSON value.
pub struct Json(String);

impl Json {
    pub fn object(fields: impl IntoIterator<Item = (&'static str, Json)>) -> Json {
        let field = |(name, value): (&str, Json)| format!("\"{name}\": {value}");
        let fields: Vec<String> = fields.into_iter().map(field).collect();
        Json(format!("{{{}}}", fields.join(", ")))
    }

    pub fn array(items: impl IntoIterator<Item = Json>) -> Json {
        let items: Vec<String> = items.into_iter().map(|item| item.0).collect();
        Json(format!("[{}]", items.join(",\n ")))
    }

    pub fn strings(all: &[String]) -> Json {
        Json::array(all.iter().map(|text| Json::string(&**text)))
    }

    /// A finite number or a boolean, or null.
    pub fn plain(value: Option<impl ToString>) -> Json {
        Json(value.map_or_else(|| "null".into(), |value| value.to_string()))
    }

    /// A string, or null.
    pub fn string<'a>(text: impl Into<Option<&'a str>>) -> Json {
        Json::plain(text.into().map(|text| {
            let mut out = String::from('"');
            for c in text.chars() {
                match c {
                    '"' | '\\' => out.extend(['\\', c]),
                    ..' ' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
                    c => out.push(c),
                }
            }
            out + "\""
        }))
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
