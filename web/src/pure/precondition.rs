//! Decides whether a form may replace a resource.

use serde_json::Value;

/// The part of a resource that a form was filled from.
#[derive(Clone, Debug)]
pub struct ShownResource {
    /// The JSON pointer of that part in the resource's response. The rest may change by itself.
    pub pointer: &'static str,
    /// Null if the form creates the resource.
    pub value: Value,
}

impl ShownResource {
    /// The header that binds a write to the `stored` resource, or `None` if somebody has changed
    /// that since the form was opened. A resource that does not exist is null, and has no ETag.
    #[must_use]
    pub fn precondition<'t>(
        &self,
        stored: &Value,
        etag: Option<&'t str>,
    ) -> Option<(&'static str, &'t str)> {
        if *stored.pointer(self.pointer).unwrap_or(&Value::Null) != self.value {
            return None;
        }
        Some(etag.map_or(("If-None-Match", "*"), |etag| ("If-Match", etag)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_form_replaces_only_what_it_has_shown() {
        let shown = |value| ShownResource {
            pointer: "/grant",
            value,
        };
        let stored = json!({"grant": {"hosts": ["a"]}, "serving_publication": 2});
        let edit = shown(stored["grant"].clone());
        assert_eq!(
            edit.precondition(&stored, Some("e")),
            Some(("If-Match", "e"))
        );
        assert_eq!(edit.precondition(&json!({"grant": {}}), Some("e")), None);
        assert_eq!(edit.precondition(&Value::Null, None), None);
        let creation = shown(Value::Null);
        assert_eq!(
            creation.precondition(&Value::Null, None),
            Some(("If-None-Match", "*"))
        );
        assert_eq!(creation.precondition(&stored, Some("e")), None);
    }
}
