//! Sorts responses into the few classes that need different parsers.

/// Append variants at the end: the position is part of a stored counter's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MediaType {
    Other,
    /// JSON that is compressed, or neither an object nor a list.
    Json,
    Xml,
    Html,
    Text,
    Yaml,
    JsonObject,
    JsonList,
}

impl MediaType {
    pub const ALL: [Self; 8] = [
        Self::Other,
        Self::Json,
        Self::Xml,
        Self::Html,
        Self::Text,
        Self::Yaml,
        Self::JsonObject,
        Self::JsonList,
    ];

    pub fn of(content_type: &[u8]) -> Self {
        if content_type.starts_with(b"application/json") {
            return Self::Json;
        }
        let mut parts = content_type.split(|byte| *byte == b';');
        let essence = parts.next().unwrap_or_default().trim_ascii();
        let mut parts = essence.rsplit(|byte| matches!(byte, b'/' | b'+' | b'-'));
        let format = parts.next().unwrap_or_default();
        let known = [
            ("json", Self::Json),
            ("xml", Self::Xml),
            ("html", Self::Html),
            ("plain", Self::Text),
            ("yaml", Self::Yaml),
        ];
        let mut known = known.into_iter();
        let found = known.find(|(name, _)| format.eq_ignore_ascii_case(name.as_bytes()));
        found.map_or(Self::Other, |(_, media_type)| media_type)
    }

    /// Refines JSON by the beginning of its body.
    pub fn with_body(self, start: &[u8]) -> Self {
        match (self, start.trim_ascii_start().first()) {
            (Self::Json, Some(b'{')) => Self::JsonObject,
            (Self::Json, Some(b'[')) => Self::JsonList,
            _ => self,
        }
    }

    /// Completes "responses are …".
    pub fn description(self) -> &'static str {
        match self {
            Self::Other => "of another media type",
            Self::Json => "JSON",
            Self::Xml => "XML",
            Self::Html => "HTML",
            Self::Text => "plain text",
            Self::Yaml => "YAML",
            Self::JsonObject => "JSON objects",
            Self::JsonList => "JSON lists",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_case_and_vendor_names_do_not_change_the_class() {
        for (content_type, expected) in [
            ("application/json; charset=utf-8", MediaType::Json),
            ("Application/Problem+JSON", MediaType::Json),
            ("text/xml ;charset=x-json", MediaType::Xml),
            ("application/x-yaml", MediaType::Yaml),
            ("text/csv", MediaType::Other),
            ("", MediaType::Other),
        ] {
            assert_eq!(MediaType::of(content_type.as_bytes()), expected);
        }
    }

    #[test]
    fn only_json_is_refined_by_its_body() {
        assert_eq!(MediaType::Json.with_body(b"\n [1]"), MediaType::JsonList);
        assert_eq!(MediaType::Json.with_body(b"{}"), MediaType::JsonObject);
        assert_eq!(MediaType::Json.with_body(b"\x1f\x8b"), MediaType::Json);
        assert_eq!(MediaType::Text.with_body(b"[INFO]"), MediaType::Text);
    }
}
