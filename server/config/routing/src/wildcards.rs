//! Routes that end in `/*`, and the catch-all.
//!
//! The longest prefix wins. A backend may interpret a path more loosely than the router: without regard to case, decoded twice,
//! or with `\` for `/`. Normalising a path in these ways is called folding here. A wildcard matches a request only if it would
//! also win for the folded path. Otherwise `/v1/Admin` would bypass the token check of `/v1/admin`.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::escape::decode;
use crate::path_tree::PathTree;
use crate::{CATCH_ALL, METHODS, PathParams};

/// The parameter that holds the rest of the path, as the client encoded it.
pub const REST_PARAM: &str = "*";
/// A placeholder for a segment that is empty after normalisation.
const BLANK_SEGMENT: &str = " ";
/// The maximum number of percent-decoding passes. It is more than a chain of proxies would apply.
const MAX_DECODINGS: usize = 4;

/// The wildcards of a route table, and the folded (normalised) forms of all its routes.
#[derive(Default)]
pub(super) struct WildcardRoutes {
    methods: Vec<(String, MethodRoutes)>,
    catch_all: Option<usize>,
    /// The number of slashes in the longest prefix.
    max_depth: usize,
}

#[derive(Default)]
struct MethodRoutes {
    /// Maps each wildcard prefix to the index of its route and to its folded form.
    prefixes: PathTree<(usize, String)>,
    folded_prefixes: PathTree<String>,
    folded_exact: PathTree<()>,
}

/// A wildcard route that matches a request.
#[derive(Debug, PartialEq)]
pub struct WildcardMatch {
    pub index: usize,
    /// The decoded path parameters, without [`REST_PARAM`].
    pub params: PathParams,
    pub rest: String,
}

/// The reason why no wildcard matches a request.
#[derive(Debug, PartialEq)]
pub(super) enum WildcardMiss {
    /// No wildcard prefix matches, or the path is another spelling of a more specific route.
    NoRoute,
    /// The path has a `.` or `..` segment, possibly encoded or otherwise disguised.
    DotSegment,
}

/// Whether a route is a wildcard or the catch-all. The built-in `/__debug/*` and `/__echo/*` are excluded, because they follow
/// gin's rules.
pub(super) fn is_wildcard(route: &str) -> bool {
    route == CATCH_ALL || (route.ends_with("/*") && !matches!(route, "/__debug/*" | "/__echo/*"))
}

impl WildcardRoutes {
    /// Adds a wildcard route. Returns false if another wildcard matches the same requests.
    pub fn insert(&mut self, method: &str, route: &str, index: usize) -> bool {
        let Some(prefix) = route.strip_suffix('*') else {
            return *self.catch_all.get_or_insert(index) == index;
        };
        let folded = fold_route(prefix);
        self.max_depth = self.max_depth.max(prefix.matches('/').count());
        let routes = self.routes_mut(method);
        // Two prefixes with the same folded form share one entry, so a conflict is not an error.
        routes.folded_prefixes.insert(&folded, folded.clone());
        routes.prefixes.insert(prefix, (index, folded))
    }

    /// Registers an exact route, so that no wildcard matches any other spelling of it.
    pub fn reserve(&mut self, method: &str, route: &str) {
        self.routes_mut(method)
            .folded_exact
            .insert(&fold_route(route), ());
    }

    fn routes_mut(&mut self, method: &str) -> &mut MethodRoutes {
        let existing = self.methods.iter().position(|it| it.0 == method);
        let index = existing.unwrap_or_else(|| {
            self.methods
                .push((method.to_owned(), MethodRoutes::default()));
            self.methods.len() - 1
        });
        &mut self.methods[index].1
    }

    fn routes(&self, method: &str) -> Option<&MethodRoutes> {
        self.methods
            .iter()
            .find(|it| it.0 == method)
            .map(|it| &it.1)
    }

    /// Whether the decoded `path` equals a wildcard prefix except for the prefix's trailing slash.
    pub fn lacks_only_slash(&self, method: &str, path: &str) -> bool {
        self.routes(method)
            .is_some_and(|routes| routes.prefixes.contains(&format!("{path}/")))
    }

    /// Finds the wildcard that matches a request. `path` is as the client sent it, still percent-encoded.
    pub fn find(&self, method: &str, path: &str) -> Result<WildcardMatch, WildcardMiss> {
        let (found, folded_prefix) = self
            .literal_match(method, path)
            .ok_or(WildcardMiss::NoRoute)?;
        let competing_methods = self
            .methods
            .iter()
            .filter(|it| may_run_handler(method, &it.0));
        for folded in fold_path(path)? {
            for (_, routes) in competing_methods.clone() {
                let mut prefixes = prefix_ends(&folded, self.max_depth).into_iter();
                let winner = prefixes.find_map(|end| routes.folded_prefixes.find(&folded[..end]));
                let is_another = winner.is_some_and(|it| Some(it.value.as_str()) != folded_prefix);
                if is_another || routes.folded_exact.contains(&folded) {
                    return Err(WildcardMiss::NoRoute);
                }
            }
        }
        Ok(found)
    }

    /// Finds the longest wildcard prefix that matches the path without folding. Also returns the prefix's folded form, which is
    /// `None` for the catch-all.
    fn literal_match(&self, method: &str, path: &str) -> Option<(WildcardMatch, Option<&str>)> {
        let with_prefix = |end: usize| {
            let prefix = decode(&path[..end])?;
            // An encoded slash is not a segment separator.
            if prefix.matches('/').count() != path[..end].matches('/').count() {
                return None;
            }
            let found = self.routes(method)?.prefixes.find(&prefix)?;
            let params = found
                .parameters(&prefix)
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            let (index, folded) = &found.value;
            let (params, rest) = (params.collect(), path[end..].to_owned());
            Some((
                WildcardMatch {
                    index: *index,
                    params,
                    rest,
                },
                Some(folded.as_str()),
            ))
        };
        let found = prefix_ends(path, self.max_depth)
            .into_iter()
            .find_map(with_prefix);
        found.or_else(|| {
            let is_method = |name: &str| method.eq_ignore_ascii_case(name);
            let is_excluded = is_method("CONNECT") || is_method("TRACE");
            let index = self.catch_all.filter(|_| !is_excluded)?;
            let (params, rest) = (Vec::new(), path.strip_prefix('/')?.to_owned());
            Some((
                WildcardMatch {
                    index,
                    params,
                    rest,
                },
                None,
            ))
        })
    }
}

/// Whether a backend may run its handler for the method `routed` on a request with the method `sent`.
fn may_run_handler(sent: &str, routed: &str) -> bool {
    match sent {
        "HEAD" => routed == "GET",
        _ if sent == "OPTIONS" || METHODS.contains(&sent) => sent == routed,
        // No endpoint can be configured for a method like `delete` or `FOO`, but frameworks may ignore the method or its case,
        // and so run any handler.
        _ => true,
    }
}

/// The offsets just after the first `max_depth` slashes of a path, longest prefix first.
fn prefix_ends(path: &str, max_depth: usize) -> Vec<usize> {
    let mut ends: Vec<_> = path
        .match_indices('/')
        .take(max_depth)
        .map(|it| it.0 + 1)
        .collect();
    ends.reverse();
    ends
}

/// Normalises a route in the same way as [`fold_path`] normalises a path.
fn fold_route(route: &str) -> String {
    let segments = route.split('/').map(|segment| {
        if segment.contains('{') {
            segment.to_lowercase()
        } else {
            fold_segment(&fully_decoded(segment))
        }
    });
    join_segments(segments)
}

/// Returns the ways in which a lenient backend may interpret a path: with encoded slashes as separators, and as parts of their
/// segment. Each result ends in a slash.
fn fold_path(path: &str) -> Result<Vec<String>, WildcardMiss> {
    if has_dot_segment(path) {
        return Err(WildcardMiss::DotSegment);
    }
    let decoded = fully_decoded(path);
    let segments = || decoded.split(['/', '\\']);
    let mut splits = vec![segments().map(fold_marking_blank).collect::<Vec<_>>()];
    if segments().count() != path.split('/').count() {
        let whole = path
            .split('/')
            .map(|it| fold_marking_blank(&fully_decoded(it)).replace('/', "_"));
        splits.push(whole.collect());
    }
    let mut interpretations = Vec::new();
    for segments in splits {
        if segments.iter().any(|it| it == BLANK_SEGMENT) {
            interpretations.push(join_segments(
                segments.iter().filter(|it| *it != BLANK_SEGMENT).cloned(),
            ));
        }
        interpretations.push(join_segments(segments.into_iter()));
    }
    Ok(interpretations)
}

/// Folds a segment, and marks it if it has only whitespace or `;` parameters. Some backends ignore such a segment, and others
/// take it as a parameter's value.
fn fold_marking_blank(segment: &str) -> String {
    let folded = fold_segment(segment);
    if folded.is_empty() && !segment.is_empty() {
        BLANK_SEGMENT.to_owned()
    } else {
        folded
    }
}

fn join_segments(segments: impl Iterator<Item = String>) -> String {
    let filled = segments.filter(|it| !it.is_empty());
    filled.fold("/".to_owned(), |path, segment| path + &segment + "/")
}

/// Whether some backend reads a segment of this path as `.` or `..`, as with `..;` or `..%2f`.
pub fn has_dot_segment(path: &str) -> bool {
    if !path.contains(['.', '%']) {
        return false;
    }
    let decoded = fully_decoded(path);
    let mut segments = decoded.split(['/', '\\']);
    segments.any(|segment| matches!(without_parameters(segment).trim(), "." | ".."))
}

fn fully_decoded(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    for _ in 0..MAX_DECODINGS {
        match percent_decode_str(&text).decode_utf8_lossy() {
            Cow::Owned(decoded) => text = Cow::Owned(decoded),
            Cow::Borrowed(_) => break,
        }
    }
    text
}

/// Servlet containers cut a segment at `;`, and C code at NUL.
fn without_parameters(segment: &str) -> &str {
    segment.split([';', '\0']).next().unwrap_or_default()
}

/// Normalises a segment's case, and removes its parameters and surrounding whitespace. Trailing dots are removed too, because
/// Windows ignores them, like trailing spaces.
fn fold_segment(segment: &str) -> String {
    let name = without_parameters(segment).trim_start();
    let name = name.trim_end_matches(|c: char| c == '.' || c.is_whitespace());
    if name.is_ascii() {
        name.to_ascii_lowercase()
    } else {
        // Java and .NET fold `İ` to `i`, whereas Rust keeps its dot as a combining character.
        name.replace('İ', "i").to_uppercase().to_lowercase()
    }
}
