//! Maps a request to its route.

use std::borrow::Cow;
use std::collections::HashSet;

use crate::PathParams;
use crate::escape::{EMPTY_SEGMENT, clean_path, decode};
use crate::path_tree::{PathTree, TreeRoute};
use crate::syntax::{parameter_count, route_of_path};
use crate::wildcards::{WildcardMatch, WildcardMiss, WildcardRoutes, is_wildcard};

/// The maximum number of endpoints of earlier configurations that are remembered. The most recently removed ones are retained.
const MAX_REMOVED_ENDPOINTS: usize = 10_000;

/// Maps requests to the endpoints of a configuration. Static segments win over parameters, as in KrakenD's router.
pub struct Router {
    /// One tree for each method, as in KrakenD's router and in the same order.
    methods: Vec<(String, RouteTree)>,
    /// `None` if no endpoint has a wildcard.
    wildcards: Option<WildcardRoutes>,
    /// The endpoints in the configuration's order, followed by the built-in routes.
    routes: Vec<RouteEntry>,
    endpoint_count: usize,
    /// The index of the first endpoint that could not be added.
    first_rejected: Option<usize>,
    options: RoutingOptions,
}

/// How a router treats requests that nearly match a route.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoutingOptions {
    pub redirects_trailing_slash: bool,
    pub redirects_fixed_path: bool,
    pub removes_extra_slash: bool,
    pub reports_method_not_allowed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RouteEntry {
    pub method: String,
    /// The path as configured.
    pub pattern: String,
    /// The path in the trees' syntax, but with a wildcard still written as `*`.
    pub route: String,
    /// Whether a GET route also takes the requests that have the method HEAD.
    pub serves_head: bool,
}

#[derive(Default)]
struct RouteTree {
    exact: PathTree<usize>,
    /// The same routes in lower case. Filled only if paths in the wrong case are redirected.
    lowercase: PathTree<usize>,
}

impl RouteTree {
    /// Returns the route, and the form of the path that matches it. A parameter may be empty if
    /// another segment follows it (`/users//orders`), which the tree matches only as a placeholder.
    fn find<'p>(&self, path: &'p str) -> Option<(&TreeRoute<usize>, Cow<'p, str>)> {
        if let Some(found) = self.exact.find(path) {
            return Some((found, Cow::Borrowed(path)));
        }
        if !path.contains("//") {
            return None;
        }
        let filled = fill_empty_segments(path);
        Some((self.exact.find(&filled)?, Cow::Owned(filled)))
    }
}

/// The result of looking a request up in the route table.
#[derive(Debug, PartialEq)]
pub enum RouteLookup {
    /// Index of the route, and its parameters in the path's order, decoded.
    Found(usize, PathParams),
    Wildcard(WildcardMatch),
    /// A wildcard would match the path, but the path has a `.` or `..` segment.
    DotSegment,
    /// The path matches a route only after a trailing slash is added or removed.
    TrailingSlash,
    /// The requested path nearly matches a route. This is the corrected path to redirect to.
    CorrectedPath(String),
    /// The path has routes only for these other methods.
    MethodNotAllowed(Vec<String>),
    NotFound,
}

impl Router {
    /// KrakenD registers some built-in routes before the endpoints and some after them, and the first of two equal routes wins.
    /// An endpoint that cannot be routed is left out.
    pub fn new(
        endpoints: Vec<RouteEntry>,
        before_endpoints: Vec<RouteEntry>,
        after_endpoints: Vec<RouteEntry>,
        options: RoutingOptions,
    ) -> Self {
        let has_wildcards = endpoints.iter().any(|entry| is_wildcard(&entry.route));
        let mut router = Self {
            methods: Vec::new(),
            wildcards: has_wildcards.then(WildcardRoutes::default),
            endpoint_count: endpoints.len(),
            routes: endpoints,
            first_rejected: None,
            options,
        };
        for builtin in before_endpoints {
            router.add_builtin(builtin);
        }
        for index in 0..router.endpoint_count {
            router.insert(index);
        }
        for builtin in after_endpoints {
            router.add_builtin(builtin);
        }
        router
    }

    /// Builds a table that only names requests, from methods and configured paths. The first of two equal routes wins.
    pub fn from_patterns(endpoints: Vec<(String, String)>) -> Self {
        let entries = endpoints.into_iter().map(|(method, pattern)| RouteEntry {
            method,
            route: route_of_path(&pattern, true),
            pattern,
            serves_head: false,
        });
        Self::from_entries(entries.collect())
    }

    fn from_entries(endpoints: Vec<RouteEntry>) -> Self {
        Self::new(endpoints, Vec::new(), Vec::new(), RoutingOptions::default())
    }

    fn add_builtin(&mut self, builtin: RouteEntry) {
        self.routes.push(builtin);
        self.insert(self.routes.len() - 1);
    }

    fn insert(&mut self, index: usize) {
        let Some(RouteEntry {
            method,
            route: path,
            ..
        }) = self.routes.get(index)
        else {
            return;
        };
        let existing = self.methods.iter().position(|(name, _)| name == method);
        let method_index = existing.unwrap_or_else(|| {
            self.methods.push((method.clone(), RouteTree::default()));
            self.methods.len() - 1
        });
        if let Some(wildcards) = &mut self.wildcards {
            if is_wildcard(path) {
                if !wildcards.insert(method, path, index) && index < self.endpoint_count {
                    self.first_rejected.get_or_insert(index);
                }
                return;
            }
            wildcards.reserve(method, path);
        }
        let tree = &mut self.methods[method_index].1;
        for route in to_routes(path) {
            if self.options.redirects_fixed_path {
                // If two routes differ only in case, paths are corrected to the first one.
                tree.lowercase.insert(&route.to_lowercase(), index);
            }
            if !tree.exact.insert(&route, index) && index < self.endpoint_count {
                self.first_rejected.get_or_insert(index);
            }
        }
    }

    /// Builds a table of the endpoints that are in this table or in `removed_earlier`, but not in `next`. If two of them match
    /// the same requests, the one from this table wins.
    pub fn removed_endpoints(&self, next: &Self, removed_earlier: Option<&Self>) -> Option<Self> {
        let mut known: HashSet<_> = next.routes.iter().collect();
        let removed_earlier = removed_earlier.into_iter().flat_map(|it| &it.routes);
        let removed = self
            .routes
            .iter()
            .take(self.endpoint_count)
            .chain(removed_earlier);
        let removed = removed.filter(|endpoint| known.insert(endpoint));
        let removed: Vec<_> = removed.take(MAX_REMOVED_ENDPOINTS).cloned().collect();
        (!removed.is_empty()).then(|| Self::from_entries(removed))
    }

    /// The configured pattern that matches a request, such as `/users/{id}`. `path` is the path as sent, without the query.
    pub fn endpoint_of(&self, method: &str, path: &str) -> Option<&str> {
        self.pattern(self.index_of(method, path)?)
    }

    /// The configured path of the route with this index.
    pub fn pattern(&self, index: usize) -> Option<&str> {
        self.routes.get(index).map(|entry| entry.pattern.as_str())
    }

    /// The index of the route that serves a request. `path` is as the client sent it.
    pub fn index_of(&self, method: &str, path: &str) -> Option<usize> {
        let method = self.routed_method(method, path);
        let decoded = decode(path)?;
        let routed = self.routed_path(&decoded);
        match self.tree(method).and_then(|tree| tree.find(&routed)) {
            Some((found, _)) => Some(found.value),
            None => Some(self.wildcard(method, path).ok()?.index),
        }
    }

    /// HEAD goes only to the route that GET would reach, so that it cannot get past that route's checks.
    fn routed_method<'m>(&self, method: &'m str, path: &str) -> &'m str {
        if method == "HEAD"
            && let Some(index) = self.index_of("GET", path)
            && self.routes[index].serves_head
        {
            return "GET";
        }
        method
    }

    fn routed_path<'p>(&self, decoded: &'p str) -> Cow<'p, str> {
        if self.options.removes_extra_slash {
            return clean_path(decoded);
        }
        Cow::Borrowed(decoded)
    }

    /// The endpoint under which a request is counted. OPTIONS counts under its path's endpoint whether or not anything serves it,
    /// so that a version that loses CORS can be compared with one that has it.
    pub fn counted_endpoint(&self, method: &str, path: &str) -> Option<&str> {
        if method != "OPTIONS" {
            return self.endpoint_of(method, path);
        }
        let decoded = decode(path)?;
        let exact =
            (self.methods.iter()).filter_map(|(_, tree)| Some(tree.exact.find(&decoded)?.value));
        let wildcard =
            (self.methods.iter()).filter_map(|it| Some(self.wildcard(&it.0, path).ok()?.index));
        let index = exact.chain(wildcard).find(|it| *it < self.endpoint_count)?;
        self.routes.get(index).map(|entry| entry.pattern.as_str())
    }

    fn wildcard(&self, method: &str, raw_path: &str) -> Result<WildcardMatch, WildcardMiss> {
        let wildcards = self.wildcards.as_ref().ok_or(WildcardMiss::NoRoute)?;
        if self.options.removes_extra_slash {
            wildcards.find(method, &clean_path(raw_path))
        } else {
            wildcards.find(method, raw_path)
        }
    }

    /// Routes a request. `raw_path` is the path as the client sent it, still percent-encoded.
    pub fn lookup(&self, method: &str, raw_path: &str) -> RouteLookup {
        let method = self.routed_method(method, raw_path);
        let decoded = decode(raw_path).unwrap_or(Cow::Borrowed(raw_path));
        let path = self.routed_path(&decoded);
        if let Some(tree) = self.tree(method) {
            if let Some((index, params)) = match_route(tree, &path) {
                return RouteLookup::Found(index, params);
            }
            if path != "/" && method != "CONNECT" {
                let is_prefix = |it: &WildcardRoutes| it.lacks_only_slash(method, &path);
                if self.options.redirects_trailing_slash
                    && (tree.exact.contains(&toggle_trailing_slash(&path))
                        || self.wildcards.as_ref().is_some_and(is_prefix))
                {
                    return RouteLookup::TrailingSlash;
                }
                if let Some(corrected_path) = self.corrected_path(tree, &path) {
                    return RouteLookup::CorrectedPath(corrected_path);
                }
            }
        }
        match self.wildcard(method, raw_path) {
            Ok(found) => return RouteLookup::Wildcard(found),
            Err(WildcardMiss::DotSegment) => return RouteLookup::DotSegment,
            Err(WildcardMiss::NoRoute) => {}
        }
        if self.options.reports_method_not_allowed {
            let others = self.methods.iter().filter(|(name, tree)| {
                name != method
                    && (tree.find(&path).is_some() || self.wildcard(name, raw_path).is_ok())
            });
            let allowed: Vec<String> = others.map(|(name, _)| name.clone()).collect();
            if !allowed.is_empty() {
                return RouteLookup::MethodNotAllowed(allowed);
            }
        }
        RouteLookup::NotFound
    }

    /// Corrects a path that differs from a route only in case, in redundant segments or in the trailing slash.
    fn corrected_path(&self, tree: &RouteTree, path: &str) -> Option<String> {
        if !self.options.redirects_fixed_path {
            return None;
        }
        let path = clean_path(path);
        let lower = path.to_lowercase();
        let found = tree.lowercase.find(&lower);
        let found = found.or_else(|| tree.lowercase.find(&toggle_trailing_slash(&lower)));
        let entry = self.routes.get(found?.value)?;
        Some(fill_pattern(&entry.route, &path))
    }

    /// Fails with the method and path of the first endpoint that is not in the table.
    pub fn check_complete(&self) -> Result<(), String> {
        match self.first_rejected.and_then(|index| self.routes.get(index)) {
            Some(entry) => Err(format!("{} {}", entry.method, entry.pattern)),
            None => Ok(()),
        }
    }

    fn tree(&self, method: &str) -> Option<&RouteTree> {
        let found = self.methods.iter().find(|(name, _)| name == method);
        found.map(|(_, tree)| tree)
    }
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Router")
            .field("routes", &self.routes)
            .finish_non_exhaustive()
    }
}

/// Translates a path to the router's syntax, in which parameters are the same. KrakenD's wildcard `/*` needs two routes, because
/// `/{*rest}` does not match an empty rest.
fn to_routes(path: &str) -> impl Iterator<Item = String> {
    let wildcard = path.strip_suffix('*').filter(|it| it.ends_with('/'));
    let routes = match wildcard {
        Some(prefix) => [Some(prefix.to_owned()), Some(format!("{prefix}{{*rest}}"))],
        None => [Some(path.to_owned()), None],
    };
    routes.into_iter().flatten()
}

/// Returns the index of the route that matches a path, and its parameters.
fn match_route(tree: &RouteTree, path: &str) -> Option<(usize, PathParams)> {
    let (found, matched_path) = tree.find(path)?;
    let params = found.parameters(&matched_path).map(|(name, value)| {
        let value = if value == EMPTY_SEGMENT { "" } else { value };
        (name.to_owned(), value.to_owned())
    });
    Some((found.value, params.collect()))
}

/// Replaces the empty segments inside a path with a placeholder. The leading and trailing slashes are unchanged.
fn fill_empty_segments(path: &str) -> String {
    let last_index = path.matches('/').count();
    let parts = path.split('/').enumerate().map(|(index, part)| {
        let is_inside = index > 0 && index < last_index;
        if part.is_empty() && is_inside {
            EMPTY_SEGMENT
        } else {
            part
        }
    });
    parts.collect::<Vec<_>>().join("/")
}

/// Adds a trailing slash if the path has none, and removes it otherwise.
fn toggle_trailing_slash(path: &str) -> String {
    match path.strip_suffix('/') {
        Some(shorter) => shorter.to_owned(),
        None => format!("{path}/"),
    }
}

/// Replaces the parameters of `pattern` with the corresponding values from `path`.
fn fill_pattern(pattern: &str, path: &str) -> String {
    let mut rest = path.split('/');
    let mut segments: Vec<Cow<'_, str>> = Vec::new();
    for segment in pattern.split('/') {
        let actual = rest.next().unwrap_or_default();
        if parameter_count(segment) == 0 && segment != "*" {
            segments.push(segment.replace("{{", "{").replace("}}", "}").into());
            continue;
        }
        segments.push(match segment.split_once('{') {
            // A segment may have literal text before its parameter.
            Some((before, _)) => {
                let value = actual.chars().skip(before.chars().count());
                Cow::Owned(before.chars().chain(value).collect())
            }
            None => Cow::Borrowed(actual),
        });
    }
    if pattern.ends_with("/*") {
        segments.extend(rest.map(Cow::Borrowed));
    }
    segments.join("/")
}
