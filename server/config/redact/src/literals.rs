//! Finds the positions in a configuration where credentials go, so that their literals can be
//! hidden whatever they are called and however they look.

use krakend_document::short_namespace;

use super::{
    SecretReplacer,
    heuristics::{is_reference, is_uuid},
    script::{ScriptLanguage, redact_script},
    text::{SecretDetectionMode, redact},
};

/// The members of a Martian modifier that say what it changes, rather than the new value.
const MARTIAN_STRUCTURE: [&str; 11] = [
    "@comment",
    "scope",
    "name",
    "names",
    "from",
    "to",
    "scheme",
    "host",
    "domain",
    "method",
    "contenttype",
];
/// The members of a Lua namespace that neither are code nor reach it as a value.
const LUA_STRUCTURE: [&str; 3] = ["@comment", "sources", "md5"];
/// Members that map the names of headers or parameters to the values that are sent.
const VALUE_MAPS: [&str; 5] = [
    "metadata",
    "endpoint_params",
    "params",
    "query",
    "variables",
];

/// The position of a value in a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    Elsewhere,
    /// A backend's path and query.
    UrlPattern,
    /// The options of a Martian modifier.
    Martian,
    /// The options of a Lua namespace.
    LuaOptions,
    Script(ScriptLanguage),
    /// A value that is sent, or is compared with what a client sends.
    Value,
}

/// An object's member, as far as its position depends on it.
#[derive(Clone, Copy)]
pub struct Member<'k> {
    pub key: &'k str,
    pub is_object: bool,
    /// Whether it is the value in a pair such as `{"name": "X-Partner", "value": …}`.
    pub is_pair_value: bool,
}

impl Position {
    /// The position of a member of the object at this position.
    pub fn of_member(self, member: Member<'_>) -> Self {
        // KrakenD ignores the case of many keys.
        let key = short_namespace(member.key).to_ascii_lowercase();
        let key = key.as_str();
        match self {
            Self::Value => Self::Value,
            Self::Martian if key == "path" => Self::UrlPattern,
            Self::Martian if MARTIAN_STRUCTURE.contains(&key) && !member.is_object => {
                Self::Elsewhere
            }
            Self::Martian => Self::Martian,
            Self::LuaOptions if matches!(key, "pre" | "post") => Self::Script(ScriptLanguage::Lua),
            Self::LuaOptions if LUA_STRUCTURE.contains(&key) => Self::Elsewhere,
            Self::LuaOptions => Self::Value,
            Self::Elsewhere | Self::UrlPattern | Self::Script(_) => Self::of_key(key, member),
        }
    }

    fn of_key(key: &str, member: Member<'_>) -> Self {
        match key {
            "modifier/martian" => Self::Martian,
            "url_pattern" => Self::UrlPattern,
            "check_expr" | "policies" => Self::Script(ScriptLanguage::Cel),
            "tier_value" | "template" => Self::Value,
            _ if key.starts_with("modifier/lua-") => Self::LuaOptions,
            _ if member.is_pair_value => Self::Value,
            // A list under such a key has only names, and a namespace has options.
            _ if !member.is_object || key.contains('/') => Self::Elsewhere,
            _ if key.ends_with("headers") || VALUE_MAPS.contains(&key) => Self::Value,
            _ => Self::Elsewhere,
        }
    }

    /// Hides the literals of a string at this position, and the recognisable secrets in its rest.
    pub fn redact(
        self,
        text: &str,
        mode: SecretDetectionMode,
        replace: SecretReplacer<'_>,
    ) -> String {
        match self {
            Self::Script(language) => redact_script(text, language, replace),
            Self::Martian | Self::LuaOptions | Self::Value => redact_literal(text, replace),
            Self::UrlPattern => {
                let (path, query) = text.split_at(text.find('?').unwrap_or(text.len()));
                let path = redact_uuids(&redact(path, mode, replace), replace);
                path + &redact_query(query, replace)
            }
            Self::Elsewhere => {
                let (url, query) = text.split_at(query_offset(text).unwrap_or(text.len()));
                redact(url, mode, replace) + &redact_query(query, replace)
            }
        }
    }
}

/// The offset of the `?`, if the text is an absolute URL with a query.
fn query_offset(text: &str) -> Option<usize> {
    if text.contains(char::is_whitespace) {
        return None;
    }
    let scheme_end = text.find("://")?;
    Some(scheme_end + text[scheme_end..].find('?')?)
}

/// Hides the values of a query, which is empty or begins with `?`.
fn redact_query(query: &str, replace: SecretReplacer<'_>) -> String {
    let Some(query) = query.strip_prefix('?') else {
        return String::new();
    };
    let parameters = query
        .split('&')
        .map(|parameter| match parameter.split_once('=') {
            // Base64 ends in `=`, so a key without a name looks like a name without a value.
            Some((name, value)) if !value.trim_matches('=').is_empty() => {
                format!("{name}={}", redact_literal(value, replace))
            }
            _ => redact_literal(parameter, replace),
        });
    format!("?{}", Vec::from_iter(parameters).join("&"))
}

/// Hides the segments of a path that are UUIDs, which many services issue as keys.
pub fn redact_uuids(path: &str, replace: SecretReplacer<'_>) -> String {
    let segments = path.split('/').map(|segment| {
        if is_uuid(segment) {
            return replace(segment);
        }
        segment.to_owned()
    });
    Vec::from_iter(segments).join("/")
}

/// Hides a value, unless it only names what is filled in later.
pub fn redact_literal(text: &str, replace: SecretReplacer<'_>) -> String {
    let credential = text.strip_prefix("Bearer ").or(text.strip_prefix("Basic "));
    let value = credential.unwrap_or(text);
    if matches!(value, "" | "*") || is_reference(value) || is_parameter(value) {
        return text.to_owned();
    }
    replace(text)
}

/// Whether the value is one of an endpoint's parameters, such as `{id}` or `{JWT.sub}`.
fn is_parameter(value: &str) -> bool {
    let name = value
        .strip_prefix('{')
        .and_then(|rest| rest.strip_suffix('}'));
    name.is_some_and(|name| {
        !is_uuid(name)
            && name
                .chars()
                .all(|c| c.is_alphanumeric() || "_-.".contains(c))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{placeholder, redact_configuration};

    fn redact(mut document: Value) -> Value {
        redact_configuration(&mut document, &mut |_| placeholder(None));
        document
    }

    #[test]
    fn an_ordinary_word_is_hidden_wherever_credentials_go() {
        let martian = |modifier: Value| json!({"modifier/martian": {"fifo.Group": {"modifiers": [modifier]}}});
        for document in [
            martian(json!({"header.Modifier": {"name": "X-Partner", "value": "sesame"}})),
            martian(json!({"url.Modifier": {"query": "code=sesame"}})),
            martian(json!({"body.Modifier": {"body": "sesame"}})),
            json!({"github.com/devopsfaith/krakend-martian": {"cookie.Modifier": {"Value": "sesame"}}}),
            json!({"modifier/lua-backend": {"pre": "r:headers('X-Partner', 'sesame')"}}),
            json!({"modifier/lua-proxy": {"partner": {"code": "sesame"}}}),
            json!({"validation/cel": [{"check_expr": "req_headers['X-Partner'][0] == 'sesame'"}]}),
            json!({"security/policies": {"req": {"policies": ["hasHeader('A') && x == \"sesame\""]}}}),
            json!({"url_pattern": "/run?id={id}&code=sesame"}),
            json!({"url_pattern": "/run?sesame=="}),
            json!({"url_pattern": "/run?code={sesame:1}"}),
            json!({"jwk_url": "https://idp/keys?code=sesame"}),
            json!({"otlp": [{"headers": {"x-team": "sesame"}}]}),
            json!({"backend/conditional": {"strategy": "header", "name": "X-A", "value": "sesame"}}),
            json!({"backend/graphql": {"variables": {"code": "sesame"}}}),
            json!({"tiers": [{"tier_value": "sesame"}]}),
        ] {
            let redacted = redact(document).to_string();
            assert!(!redacted.contains("sesame"), "{redacted}");
        }
        let pattern = json!({"url_pattern": "/run/3f2b8c1e-5d4a-4e6f-9a7b-000000000001/now"});
        assert_eq!(redact(pattern)["url_pattern"], "/run/(hidden secret)/now");
    }

    #[test]
    fn names_parameters_and_references_stay_readable() {
        let document = json!({
            "input_headers": ["X-Partner"],
            "url_pattern": "/orders/{id}?user={JWT.sub}&code=${secret:code}",
            "modifier/martian": {"header.Modifier": {"scope": ["request"], "name": "Accept", "value": "Bearer ${secret:a}"}},
            "modifier/lua-proxy": {"sources": ["a.lua"], "pre": "check(request.load():headers('X-Partner'))"},
            "security/cors": {"allow_origins": ["https?://a"]},
        });
        assert_eq!(redact(document.clone()), document);
    }
}
