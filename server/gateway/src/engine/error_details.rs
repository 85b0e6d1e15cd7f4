//! What is told of a backend's error (`return_error_details`). In KrakenD it is a structure of Go's, which each encoding writes in
//! a way of its own; whatever else an answer holds is written alike.

use std::fmt::Write as _;

use http::StatusCode;

use crate::json::{JsonObject, LazyJson};

const STATUS_KEY: &str = "http_status_code";
const BODY_KEY: &str = "http_body";
const ENCODING_KEY: &str = "http_body_encoding";
/// Begins the name of the member that holds it.
const MEMBER_PREFIX: &str = "error_";

/// The only member of an answer that is an error.
pub fn to_json(backend: &str, status: StatusCode, body: &[u8], encoding: &[u8]) -> LazyJson {
    // In this order, in which no other object is written.
    let mut details = format!("{{\"{STATUS_KEY}\":{}", status.as_u16());
    for (name, text) in [(BODY_KEY, body), (ENCODING_KEY, encoding)] {
        if !text.is_empty() {
            let text = LazyJson::string_from_bytes(text).to_bytes();
            let text = String::from_utf8_lossy(&text);
            details.push_str(&format!(",\"{name}\":{text}"));
        }
    }
    details.push('}');
    let name = format!("{MEMBER_PREFIX}{backend}");
    JsonObject::from([(name.into(), LazyJson::Raw(details.into()))]).into()
}

/// The same, read by those who write it.
pub struct BackendErrorDetails {
    pub status: String,
    /// Empty where there is none.
    pub body: String,
    /// Empty where there is none.
    pub encoding: String,
}

impl BackendErrorDetails {
    /// `None` for every other member of an answer.
    pub fn from_member(name: &str, value: &LazyJson) -> Option<Self> {
        let LazyJson::Raw(text) = value else {
            return None;
        };
        let rest = text.strip_prefix(b"{\"")?;
        if !name.starts_with(MEMBER_PREFIX) || !rest.starts_with(STATUS_KEY.as_bytes()) {
            return None;
        }
        let members = value.clone().into_object()?;
        let text = |name: &str| {
            let text = members.get(name).and_then(LazyJson::as_str);
            text.unwrap_or_default().into_owned()
        };
        Some(BackendErrorDetails {
            status: members.get(STATUS_KEY)?.as_number()?.to_owned(),
            body: text(BODY_KEY),
            encoding: text(ENCODING_KEY),
        })
    }

    /// The names and texts that YAML has.
    pub fn members(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let texts = [(BODY_KEY, &*self.body), (ENCODING_KEY, &*self.encoding)];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
        std::iter::once((STATUS_KEY, &*self.status)).chain(texts)
    }

    /// The text that XML has: a document of its own.
    pub fn to_xml(&self) -> String {
        format!(
            "<NamedHTTPResponseError><Code>{}</Code><Msg>{}</Msg><Enc>{}</Enc></NamedHTTPResponseError>",
            self.status,
            escape_xml(&self.body),
            escape_xml(&self.encoding)
        )
    }
}

/// As Go's encoder of XML writes text.
fn escape_xml(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '"' | '\'' | '\t' | '\n' | '\r' => {
                let code = u32::from(char);
                // Quotes have decimal numbers, blanks hexadecimal ones.
                let _ = match code < 0x20 {
                    true => write!(out, "&#x{code:X};"),
                    false => write!(out, "&#{code};"),
                };
            }
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\0'..' ' | '\u{fffe}' | '\u{ffff}' => out.push(char::REPLACEMENT_CHARACTER),
            char => out.push(char),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_member(body: &str) -> (String, LazyJson) {
        let json = to_json("b", StatusCode::NOT_FOUND, body.as_bytes(), b"text/plain");
        let (name, value) = json.into_object().unwrap().pop_first().unwrap();
        (name.into(), value)
    }

    #[test]
    fn error_details_are_distinguished_from_backend_data_with_the_same_members() {
        let (name, value) = error_member("a \"b\"\n\u{1}");
        let details = BackendErrorDetails::from_member(&name, &value).unwrap();
        assert_eq!(
            details.to_xml(),
            "<NamedHTTPResponseError><Code>404</Code><Msg>a &#34;b&#34;&#xA;\u{fffd}</Msg><Enc>text/plain</Enc></NamedHTTPResponseError>"
        );
        let names: Vec<_> = details.members().map(|(name, _)| name).collect();
        assert_eq!(names, [STATUS_KEY, BODY_KEY, ENCODING_KEY]);
        // The same members, as they come from a backend.
        let from_backend = LazyJson::parse(&value.to_bytes()).unwrap();
        assert!(BackendErrorDetails::from_member(&name, &from_backend).is_none());
        assert!(BackendErrorDetails::from_member("other", &value).is_none());
    }
}
