//! The details of a backend's error that clients receive with `return_error_details`. In KrakenD they are a Go struct, which each
//! output encoding renders in its own way, unlike the other data of a response.

use std::fmt::Write as _;

use http::StatusCode;

use crate::base::json::{JsonObject, LazyJson};
use crate::base::{memory_budget, working_memory};

const STATUS_KEY: &str = "http_status_code";
const BODY_KEY: &str = "http_body";
const ENCODING_KEY: &str = "http_body_encoding";
/// The prefix of the name of the member that contains the details. The backend's name follows.
const MEMBER_PREFIX: &str = "error_";

/// Builds the response data for a failed backend: an object whose only member contains the error details.
pub fn to_json(backend: &str, status: StatusCode, body: &[u8], encoding: &[u8]) -> LazyJson {
    // No other object is written with its members in this order, which lets `from_member` recognise the details.
    let mut details = format!("{{\"{STATUS_KEY}\":{}", status.as_u16());
    for (name, text) in [(BODY_KEY, body), (ENCODING_KEY, encoding)] {
        if !text.is_empty() {
            let text = LazyJson::string_from_bytes(text).to_bytes();
            working_memory::charge(text.len());
            let _ = write!(details, ",\"{name}\":{}", String::from_utf8_lossy(&text));
        }
    }
    details.push('}');
    let name = format!("{MEMBER_PREFIX}{backend}");
    let details = LazyJson::Raw(memory_budget::count(details.into()));
    JsonObject::from([(name.into(), details)]).into()
}

/// The error details, parsed back from the JSON for the XML and YAML writers.
pub struct BackendErrorDetails {
    pub status: String,
    /// The backend's response body. Empty if there was none.
    pub body: String,
    /// The content type of the backend's response. Empty if there was none.
    pub encoding: String,
}

impl BackendErrorDetails {
    /// Parses a member that [`to_json`] created. Returns `None` for any other member of a response.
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

    /// The keys and values of the details in YAML output.
    pub fn members(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let texts = [(BODY_KEY, &*self.body), (ENCODING_KEY, &*self.encoding)];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
        std::iter::once((STATUS_KEY, &*self.status)).chain(texts)
    }

    /// The details in XML output, where they are a separate document that is embedded as text.
    pub fn to_xml(&self) -> String {
        format!(
            "<NamedHTTPResponseError><Code>{}</Code><Msg>{}</Msg><Enc>{}</Enc></NamedHTTPResponseError>",
            self.status,
            escape_xml(&self.body),
            escape_xml(&self.encoding)
        )
    }
}

/// Escapes text as Go's XML encoder does.
fn escape_xml(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '"' | '\'' | '\t' | '\n' | '\r' => {
                let code = u32::from(char);
                // Go writes decimal character references for quotes, and hexadecimal ones for whitespace.
                let _ = if code < 0x20 {
                    write!(out, "&#x{code:X};")
                } else {
                    write!(out, "&#{code};")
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
        // The same members are not recognised as error details if a backend sent them.
        let from_backend = LazyJson::parse(&value.to_bytes()).unwrap();
        assert!(BackendErrorDetails::from_member(&name, &from_backend).is_none());
        assert!(BackendErrorDetails::from_member("other", &value).is_none());
    }
}
