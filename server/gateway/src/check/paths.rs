//! Validates endpoint paths and host addresses.

use krakend_routing::{braced_name, parameters, to_gin_path};
use percent_encoding::percent_decode_str;

/// A problem with an endpoint's path. The message completes a sentence that begins with the path.
#[derive(Debug, PartialEq, Eq)]
pub enum EndpointPathProblem {
    /// KrakenD does not start with this path.
    Rejected(String),
    /// The router of KrakenD CE panics on the path, or the engine cannot route it. Other editions may serve it.
    Unroutable(String),
    /// KrakenD accepts the path, but may not treat it as the author intended.
    Suspicious(String),
}

/// Returns the first problem with an endpoint's path.
pub fn path_problem(path: &str, anywhere: bool) -> Option<EndpointPathProblem> {
    let inner_wildcard = path.find('*').is_some_and(|offset| offset + 1 < path.len());
    if inner_wildcard {
        let reason =
            "has a wildcard before its end, which KrakenD refuses; write /{name} for one segment";
        return Some(EndpointPathProblem::Rejected(reason.to_owned()));
    }
    let mut names = parameters(path, anywhere);
    let segments = path.split('/').skip(1);
    let first = segments
        .filter_map(|it| segment_problem(it, &names, anywhere))
        .next();
    if matches!(first, Some(EndpointPathProblem::Rejected(_))) {
        return first;
    }
    if let Some(problem) = routing_problem(&to_gin_path(path, &names), first.is_some()).or(first) {
        return Some(problem);
    }
    let count = names.len();
    names.sort_unstable();
    names.dedup();
    if names.len() < count {
        return Some(EndpointPathProblem::Suspicious(
            "uses a parameter twice; give each its own name".to_owned(),
        ));
    }
    if percent_decode_str(path).ne(path.bytes()) {
        return Some(EndpointPathProblem::Suspicious(
            "is percent-encoded, but a request's path is decoded first and so misses this endpoint; write the characters themselves".to_owned(),
        ));
    }
    path.contains(['?', '#']).then(|| {
        EndpointPathProblem::Suspicious(
            "contains ? or #; list query strings in \"input_query_strings\" instead".to_owned(),
        )
    })
}

/// Checks that a path in gin's syntax can be routed. Without a suspicious segment, every colon in it comes from a well-formed
/// `{parameter}`.
fn routing_problem(route: &str, has_suspicious_segment: bool) -> Option<EndpointPathProblem> {
    let is_invalid = |segment: &str| segment.ends_with(':') || segment.matches(':').count() > 1;
    let reason = if route == "/*" {
        "is a wildcard without a prefix, which no gateway takes; use the endpoint /__catchall"
            .to_owned()
    } else if route.ends_with('*') && !route.ends_with("/*") {
        "has a wildcard inside a segment, which no gateway takes; put a / before it".to_owned()
    } else if has_suspicious_segment && route.contains("\\:") {
        "has an escaped colon, which the embedded gateway cannot route; remove it".to_owned()
    } else if has_suspicious_segment && route.split('/').any(is_invalid) {
        "has a parameter without a name, or two in one segment (a colon begins one too), so KrakenD exits at startup; write parameters as /{name}".to_owned()
    } else {
        return None;
    };
    Some(EndpointPathProblem::Unroutable(reason))
}

fn segment_problem(segment: &str, names: &[&str], anywhere: bool) -> Option<EndpointPathProblem> {
    let Some(open) = segment.find('{') else {
        return segment.contains([':', '}']).then(|| {
            EndpointPathProblem::Suspicious(format!(
                "has {segment:?}, which no backend gets as a parameter; write parameters as /{{name}}"
            ))
        });
    };
    let name = braced_name(&segment[open..]).filter(|name| names.contains(name));
    let Some(name) = name else {
        let inside = open > 0 && !anywhere && segment.ends_with('}');
        return Some(EndpointPathProblem::Suspicious(if inside {
            format!(
                "has a parameter inside the segment {segment:?}, which KrakenD treats as text; add \"disable_rest\": true to the service"
            )
        } else {
            format!(
                "has the parameter {:?}; name it with letters, digits, - and _",
                &segment[open..]
            )
        }));
    };
    match &segment[open + name.len() + 2..] {
        "" => None,
        rest if anywhere && !parameters(rest, true).is_empty() => {
            Some(EndpointPathProblem::Rejected(format!(
                "has two parameters in the segment {segment:?}, which KrakenD's router refuses; put a / between them"
            )))
        }
        rest => Some(EndpointPathProblem::Suspicious(format!(
            "has {rest:?} after a parameter, which KrakenD's router reads as part of the parameter's name; let the parameter end the segment"
        ))),
    }
}

/// Whether KrakenD fills this parameter from an earlier backend's response or from a token.
pub fn is_sequential(name: &str) -> bool {
    let after_resp = name
        .strip_prefix("resp")
        .map(|rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
    name.starts_with("JWT.")
        || after_resp.is_some_and(|rest| rest.starts_with('_') && !name.starts_with("resp_"))
}

/// Sanitizes a host as KrakenD does, to `scheme://name[:port]` with http as the default scheme. Extracts the one part of the text
/// that looks like a host, and returns `None` if there are none or several.
pub fn sanitize_host(host: &str) -> Option<String> {
    let mut found = None;
    let mut rest = host;
    while let Some(c) = rest.chars().next() {
        match parse_leading_host(rest) {
            Some(_) if found.is_some() => return None,
            Some((sanitized, length)) => {
                found = Some(sanitized);
                rest = &rest[length..];
            }
            None => rest = &rest[c.len_utf8()..],
        }
    }
    found
}

/// Parses the host at the start of `text`, and returns it with the number of bytes consumed.
fn parse_leading_host(text: &str) -> Option<(String, usize)> {
    let in_name = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let scheme = ["http://", "https://"].into_iter().find(|scheme| {
        let after = text.strip_prefix(scheme);
        after.is_some_and(|after| after.starts_with(in_name))
    });
    let after = &text[scheme.map_or(0, str::len)..];
    let name = &after[..after.find(|c| !in_name(c)).unwrap_or(after.len())];
    if name.is_empty() {
        return None;
    }
    let after_name = &after[name.len()..];
    let digits = after_name.strip_prefix(':').unwrap_or_default();
    let digits = digits.len()
        - digits
            .trim_start_matches(|c: char| c.is_ascii_digit())
            .len();
    let port = match digits {
        0 | 1 => "",
        _ => &after_name[..1 + digits.min(6)],
    };
    let slash = usize::from(after_name[port.len()..].starts_with('/'));
    let length = scheme.map_or(0, str::len) + name.len() + port.len() + slash;
    Some((
        format!("{}{name}{port}", scheme.unwrap_or("http://")),
        length,
    ))
}

/// Whether the sanitized host still matches the configured one.
pub fn is_intended_host(raw: &str, sanitized: &str) -> bool {
    let raw = raw.trim();
    let raw = raw.strip_suffix('/').unwrap_or(raw);
    sanitized == raw || sanitized.strip_prefix("http://") == Some(raw)
}

/// Whether the sanitized host has no port, or one that can be connected to.
pub fn has_valid_port(sanitized: &str) -> bool {
    let port = sanitized.splitn(3, ':').nth(2);
    port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port > 0))
}

/// Whether a host that is used verbatim (`disable_host_sanitize`) is a valid HTTP or HTTPS URL.
pub fn is_http_url(host: &str) -> bool {
    let uri = host.parse::<http::Uri>();
    uri.is_ok_and(|uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.authority().is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_cleaned_as_krakend_does() {
        for (raw, sanitized) in [
            ("127.0.0.1:8000/", "http://127.0.0.1:8000"),
            ("https://api.example.com", "https://api.example.com"),
            ("$B_HOST", "http://B_HOST"),
            ("http://a:99999", "http://a:99999"),
            (" a ", "http://a"),
        ] {
            assert_eq!(sanitize_host(raw).as_deref(), Some(sanitized), "{raw}");
        }
        for bad in [
            "",
            "http://a/b",
            "ftp://a",
            "a b",
            "http://a:8",
            "http://$BACKEND",
            "http://[::1]:80",
            "a:1234567",
        ] {
            assert_eq!(sanitize_host(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_host_of_which_krakend_takes_a_part_is_not_what_was_meant() {
        let is_intended =
            |host: &str| is_intended_host(host, &sanitize_host(host).expect("a host"));
        assert!(is_intended("http://a:80/") && is_intended("a") && is_intended("https://a.b:443"));
        assert!(!is_intended("$B_HOST") && !is_intended("<a>"));
    }

    #[test]
    fn paths_are_judged_by_what_krakend_makes_of_them() {
        let is_rejected = |path, anywhere| {
            matches!(
                path_problem(path, anywhere),
                Some(EndpointPathProblem::Rejected(_))
            )
        };
        let is_suspicious = |path, anywhere| {
            matches!(
                path_problem(path, anywhere),
                Some(EndpointPathProblem::Suspicious(_))
            )
        };
        assert!(is_rejected("/a/*b", false) && is_rejected("/a/{x}-{y}", true));
        for path in ["/a/:id", "/a/{x}/{x}", "/a/{x}.json", "/a?b", "/a/{b c}"] {
            assert!(
                is_suspicious(path, false) && is_suspicious(path, true),
                "{path}"
            );
        }
        for path in ["/*", "/:a/b*", "/a/:", "/a/{b}:c"] {
            assert!(
                matches!(
                    path_problem(path, false),
                    Some(EndpointPathProblem::Unroutable(_))
                ),
                "{path}"
            );
        }
        assert!(is_suspicious("/file.{ext}", false));
        assert_eq!(path_problem("/file.{ext}", true), None);
        assert_eq!(path_problem("/a/{id}/b/*", false), None);
    }

    #[test]
    fn sequential_parameters_are_told_from_plain_ones() {
        assert!(is_sequential("resp0_id") && is_sequential("JWT.sub"));
        assert!(!is_sequential("response") && !is_sequential("id") && !is_sequential("resp_0"));
    }
}
