//! How KrakenD reads the parameters of an endpoint's path.

use std::collections::HashSet;

/// Returns the parameter names in an endpoint path, as KrakenD finds them. A parameter must be a whole segment unless `anywhere` is
/// set (`disable_rest`).
pub fn parameters(path: &str, anywhere: bool) -> Vec<&str> {
    path.match_indices('{')
        .filter_map(|(open, _)| {
            let name = braced_name(&path[open..])?;
            let is_valid_name = if anywhere {
                name.chars().all(is_name_char)
            } else {
                path[..open].ends_with('/') && name.chars().all(is_plain_name_char)
            };
            is_valid_name.then_some(name)
        })
        .collect()
}

/// The name inside the braces at the start of `text`.
pub fn braced_name(text: &str) -> Option<&str> {
    let name = &text[1..text.find('}')?];
    (!name.is_empty()).then_some(name)
}

/// The path as KrakenD gives it to its router: `/users/:id`.
pub fn to_gin_path(path: &str, parameters: &[&str]) -> String {
    let (route, query) = path.split_at(path.find('?').unwrap_or(path.len()));
    let mut route = route.to_owned();
    for name in parameters {
        route = route.replace(&format!("{{{name}}}"), &format!(":{name}"));
    }
    route + query
}

/// An endpoint's path in the syntax of the route table. As in gin, a parameter extends to the end of its segment, and braces
/// that KrakenD does not take for a parameter are text.
pub fn route_of_path(path: &str, anywhere: bool) -> String {
    let escaped = |text: &str| text.replace('{', "{{").replace('}', "}}");
    let gin_path = to_gin_path(path, &parameters(path, anywhere));
    let mut seen = HashSet::new();
    // Iterate from the end, because the last of two parameters with the same name wins.
    let segments = gin_path
        .rsplit('/')
        .map(|segment| match segment.split_once(':') {
            None => escaped(segment),
            Some((prefix, name)) => {
                let name = name.replace(['{', '}', '*'], "_");
                let suffix = if seen.insert(name.clone()) { "" } else { "#" };
                format!("{}{{{name}{suffix}}}", escaped(prefix))
            }
        });
    let mut segments: Vec<_> = segments.collect();
    segments.reverse();
    segments.join("/")
}

/// The number of parameters in a result of [`route_of_path`].
pub fn parameter_count(route: &str) -> usize {
    route.replace("{{", "").matches('{').count()
}

/// Whether KrakenD takes this character in the name of a parameter that may stand anywhere.
pub fn is_name_char(c: char) -> bool {
    is_plain_name_char(c) || ".:/".contains(c)
}

fn is_plain_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_found_where_krakend_finds_them() {
        for (path, whole, anywhere) in [
            ("/a/{id}/b/{x-y}", vec!["id", "x-y"], vec!["id", "x-y"]),
            ("/file.{ext}", vec![], vec!["ext"]),
            ("/a/{x.y}", vec![], vec!["x.y"]),
            ("/a/{}/{b c}/{d", vec![], vec![]),
        ] {
            assert_eq!(parameters(path, false), whole, "{path}");
            assert_eq!(parameters(path, true), anywhere, "{path}");
        }
        assert_eq!(to_gin_path("/a/{id}?b={id}", &["id"]), "/a/:id?b={id}");
    }
}
