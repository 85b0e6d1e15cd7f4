//! Converts OpenAPI's path templates to routes that KrakenD accepts side by side.

use std::collections::BTreeMap;

/// KrakenD refuses `/users/{id}` beside `/users/{name}/posts`, so each position has one name.
#[derive(Default)]
pub struct RouteBuilder {
    /// The name of each parameter, by the route that leads to it.
    names: BTreeMap<String, String>,
}

pub struct BuiltRoute {
    pub path: String,
    /// Whether a segment such as `{name}.json` has become one parameter, which matches more.
    pub is_wider: bool,
}

impl RouteBuilder {
    /// `None` if a literal segment has a character that routers give a meaning.
    pub fn route(&mut self, template: &str) -> Option<BuiltRoute> {
        let mut path = String::new();
        let mut used = Vec::new();
        let mut is_wider = false;
        for segment in template.strip_prefix('/')?.split('/') {
            path.push('/');
            let Some((_, after_brace)) = segment.split_once('{') else {
                if segment.contains([':', '*', '?', '#', '%', '$', '}', ' ']) {
                    return None;
                }
                path.push_str(segment);
                continue;
            };
            let (written, rest) = after_brace.split_once('}')?;
            is_wider |= !segment.starts_with('{') || !rest.is_empty();
            let name = self
                .names
                .entry(path.clone())
                .or_insert_with(|| unused_name(written, &used));
            used.push(name.to_ascii_lowercase());
            path.push_str(&format!("{{{name}}}"));
        }
        Some(BuiltRoute { path, is_wider })
    }
}

fn unused_name(written: &str, used: &[String]) -> String {
    let mut name = written.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    while name.is_empty() || used.contains(&name.to_ascii_lowercase()) {
        name.push('_');
    }
    name
}
