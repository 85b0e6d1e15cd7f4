//! Fills a request's parameters into a backend's `url_pattern`. A value from a client, a token or an
//! earlier backend can neither add a query parameter, nor end the path, nor climb out of it.

use krakend_routing::{REST_PARAM, escape, has_dot_segment};

use crate::config::{BackendConfig, EndpointConfig, UrlPattern, UrlPatternPart, placeholder};
use crate::exchange::find_param;
use crate::features::proxy;
use crate::upstream::client::BackendCallError;

/// The path and the query that a backend's pattern gives.
pub struct BackendTarget {
    pattern: UrlPattern,
    /// The target of every request, if nothing is filled in.
    fixed: Option<String>,
    /// Whether the rest of the client's path is appended to the pattern.
    is_wildcard: bool,
    /// Whether a value's slashes and percent signs are escaped too (`escape_url_params`).
    escapes_values: bool,
}

impl BackendTarget {
    pub fn new(backend: &BackendConfig, endpoint: Option<&EndpointConfig>) -> Self {
        let mut target = Self {
            pattern: UrlPattern::compile(&backend.url_pattern),
            fixed: None,
            is_wildcard: endpoint.is_some_and(EndpointConfig::is_wildcard),
            escapes_values: proxy::escapes_url_params(backend),
        };
        if target.pattern.is_fixed() && !target.is_wildcard {
            target.fixed = target.render(&[]).ok();
        }
        target
    }

    pub fn is_fixed(&self) -> bool {
        self.fixed.is_some()
    }

    /// Replaces `target` with the path, followed by the pattern's own query.
    pub fn fill_in(
        &self,
        params: &[(String, String)],
        target: &mut String,
    ) -> Result<(), BackendCallError> {
        if let Some(fixed) = &self.fixed {
            target.clone_from(fixed);
            return Ok(());
        }
        *target = self.render(params)?;
        if self.is_wildcard {
            let rest = find_param(params, REST_PARAM).unwrap_or_default();
            *target = append_wildcard_rest(target, rest);
        }
        Ok(())
    }

    fn render(&self, params: &[(String, String)]) -> Result<String, BackendCallError> {
        let mut target = String::with_capacity(64);
        // The start of the first segment that has a value.
        let mut variable_start = None;
        for part in &self.pattern.parts {
            match part {
                UrlPatternPart::Literal(text) => target.push_str(text),
                UrlPatternPart::Query(name) => match find_param(params, name) {
                    Some(value) if self.escapes_values => escape::push_query(&mut target, value),
                    Some(value) => push_without_delimiter(&mut target, value, '&'),
                    None => target.push_str(&placeholder(name)),
                },
                UrlPatternPart::Path(name) => {
                    variable_start.get_or_insert_with(|| target.rfind('/').unwrap_or(0));
                    self.push_path_value(&mut target, name, find_param(params, name))?;
                }
            }
        }
        // Harmless values can form a dot segment together, as in `/{name}..{suffix}`.
        let variable_part = &target[variable_start.unwrap_or(target.len())..];
        if has_dot_segment(variable_part.split('?').next().unwrap_or_default()) {
            return Err(BackendCallError::PathTraversal);
        }
        if target.bytes().any(|byte| byte.is_ascii_control()) {
            return Err(BackendCallError::ControlCharacter);
        }
        Ok(escape::encode_target(target))
    }

    fn push_path_value(
        &self,
        target: &mut String,
        name: &str,
        value: Option<&str>,
    ) -> Result<(), BackendCallError> {
        match value {
            Some(value) if has_dot_segment(value) => return Err(BackendCallError::PathTraversal),
            // The rest of the client's path would take over the segment of an empty claim.
            Some("") if self.is_wildcard => target.push_str(&placeholder(name)),
            Some(value) if self.escapes_values => escape::push_segment(target, value),
            Some(value) => push_without_delimiter(target, value, '?'),
            // A shorter path could address a broader resource.
            None => target.push_str(&placeholder(name)),
        }
        Ok(())
    }
}

/// Appends the rest of a wildcard's path, before the pattern's own query.
fn append_wildcard_rest(target: &str, rest: &str) -> String {
    // A backend's script or rule about `/admin` must match `/%61dmin` too.
    let rest = escape::decode_unreserved(rest);
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    format!("{}/{rest}{query}", path.trim_suffix('/'))
}

/// Appends a value in which `#` and `delimiter` are escaped.
fn push_without_delimiter(target: &mut String, value: &str, delimiter: char) {
    let mut rest = value;
    while let Some(index) = rest.find(['#', delimiter]) {
        target.push_str(&rest[..index]);
        escape::push_query(target, &rest[index..=index]);
        rest = &rest[index + 1..];
    }
    target.push_str(rest);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(pattern: &str, value: &str, escapes_values: bool) -> Option<String> {
        let target = BackendTarget {
            pattern: UrlPattern::compile(pattern),
            fixed: None,
            is_wildcard: false,
            escapes_values,
        };
        target.render(&[("v".into(), value.into())]).ok()
    }

    #[test]
    fn a_value_cannot_change_the_structure_of_the_url() {
        for (pattern, value, expected) in [
            ("/{v}", "a/b c", "/a/b%20c"),
            ("/{v}", "a?b#c&d", "/a%3Fb%23c&d"),
            ("/?q={v}", "a?b#c&d=e", "/?q=a?b%23c%26d=e"),
            ("/?q={v}", "..", "/?q=.."),
            ("/./{v}", "a..b", "/./a..b"),
        ] {
            assert_eq!(render(pattern, value, false).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_value_that_a_backend_would_read_as_a_dot_segment_is_rejected() {
        let values = [
            "..",
            "a/../b",
            "%2E%2e",
            "..;",
            "..;x=1",
            "..%2fa",
            "..%2f%zz",
            "..\\a",
            "%252e%252e",
        ];
        for escapes_values in [false, true] {
            for value in values {
                assert_eq!(render("/a/{v}/b", value, escapes_values), None, "{value}");
            }
            assert_eq!(render("/a/{v}..{v}/b", "", escapes_values), None);
        }
    }

    #[test]
    fn an_escaped_value_stays_one_segment_or_one_query_value() {
        let rendered = render("/{v}/b?q={v}", "a/b%2F c", true);
        assert_eq!(rendered.unwrap(), "/a%2Fb%252F%20c/b?q=a%2Fb%252F+c");
    }
}
