//! Parses and encodes query strings, sorted by parameter name as Go encodes them.

use http::Uri;

use krakend_routing::escape;

pub fn parse(query: &str) -> Vec<(String, String)> {
    let mut pairs: Vec<_> = escape::query_pairs(query).collect();
    pairs.sort_by(|a, b| a.0.cmp(&b.0));
    pairs
}

pub fn from_uri(uri: &Uri) -> Vec<(String, String)> {
    parse(uri.query().unwrap_or_default())
}

pub fn encode(query: &[(String, String)]) -> String {
    let mut text = String::new();
    for (name, value) in query {
        if !text.is_empty() {
            text.push('&');
        }
        escape::push_query(&mut text, name);
        text.push('=');
        escape::push_query(&mut text, value);
    }
    text
}

/// Replaces all values of a parameter with a single value.
pub fn set(query: &mut Vec<(String, String)>, name: String, value: String) {
    query.retain(|it| it.0 != name);
    let index = query.partition_point(|it| it.0 < name);
    query.insert(index, (name, value));
}

/// Returns the URI with its query replaced, or `None` if the result is not a valid URI.
pub fn replace_in(uri: &Uri, query: &str) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    let path = if query.is_empty() {
        uri.path().to_owned()
    } else {
        format!("{}?{query}", uri.path())
    };
    parts.path_and_query = Some(path.parse().ok()?);
    Uri::from_parts(parts).ok()
}
