//! What is told of a backend's error (`return_error_details`). In KrakenD it is a structure of Go's, which each encoding writes in
//! a way of its own; whatever else an answer holds is written alike.

use std::fmt::Write as _;

use http::StatusCode;

use crate::json::{Json, Object};

const STATUS: &str = "http_status_code";
const BODY: &str = "http_body";
const ENCODING: &str = "http_body_encoding";
/// Begins the name of the member that holds it.
const PREFIX: &str = "error_";

/// The only member of an answer that is an error.
pub fn member(backend: &str, status: StatusCode, body: &[u8], encoding: &[u8]) -> Json {
    // In this order, in which no other object is written.
    let mut details = format!("{{\"{STATUS}\":{}", status.as_u16());
    for (name, text) in [(BODY, body), (ENCODING, encoding)] {
        if !text.is_empty() {
            let text = Json::string_of(text).to_bytes();
            let text = String::from_utf8_lossy(&text);
            details.push_str(&format!(",\"{name}\":{text}"));
        }
    }
    details.push('}');
    let name = format!("{PREFIX}{backend}");
    Object::from([(name.into(), Json::Text(details.into()))]).into()
}

/// The same, read by those who write it.
pub struct ErrorDetails {
    pub status: String,
    /// Empty where there is none.
    pub body: String,
    /// Empty where there is none.
    pub encoding: String,
}

impl ErrorDetails {
    /// `None` for every other member of an answer.
    pub fn read(name: &str, value: &Json) -> Option<Self> {
        let Json::Text(text) = value else { return None };
        let rest = text.strip_prefix(b"{\"")?;
        if !name.starts_with(PREFIX) || !rest.starts_with(STATUS.as_bytes()) {
            return None;
        }
        let members = value.clone().into_object()?;
        let text = |name: &str| {
            let text = members.get(name).and_then(Json::as_str);
            text.unwrap_or_default().into_owned()
        };
        Some(ErrorDetails {
            status: members.get(STATUS)?.as_number()?.to_owned(),
            body: text(BODY),
            encoding: text(ENCODING),
        })
    }

    /// The names and texts that YAML has.
    pub fn members(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let texts = [(BODY, &*self.body), (ENCODING, &*self.encoding)];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
        std::iter::once((STATUS, &*self.status)).chain(texts)
    }

    /// The text that XML has: a document of its own.
    pub fn document(&self) -> String {
        format!(
            "<NamedHTTPResponseError><Code>{}</Code><Msg>{}</Msg><Enc>{}</Enc></NamedHTTPResponseError>",
            self.status,
            escaped(&self.body),
            escaped(&self.encoding)
        )
    }
}

/// As Go's encoder of XML writes text.
fn escaped(text: &str) -> String {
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

    fn write(body: &str) -> (String, Json) {
        let json = member("b", StatusCode::NOT_FOUND, body.as_bytes(), b"text/plain");
        let (name, value) = json.into_object().unwrap().pop_first().unwrap();
        (name.into(), value)
    }

    #[test]
    fn details_are_told_from_what_a_backend_may_send() {
        let (name, value) = write("a \"b\"\n\u{1}");
        let details = ErrorDetails::read(&name, &value).unwrap();
        assert_eq!(
            details.document(),
            "<NamedHTTPResponseError><Code>404</Code><Msg>a &#34;b&#34;&#xA;\u{fffd}</Msg><Enc>text/plain</Enc></NamedHTTPResponseError>"
        );
        let names: Vec<_> = details.members().map(|(name, _)| name).collect();
        assert_eq!(names, [STATUS, BODY, ENCODING]);
        // The same members, as they come from a backend.
        let sent = Json::read(&value.to_bytes()).unwrap();
        assert!(ErrorDetails::read(&name, &sent).is_none());
        assert!(ErrorDetails::read("other", &value).is_none());
    }
}
