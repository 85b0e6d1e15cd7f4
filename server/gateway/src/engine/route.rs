//! Which endpoint a request belongs to.

use std::borrow::Cow;
use std::collections::HashSet;
use std::time::Duration;

use matchit::Router;

use super::escape::{EMPTY, clean, decode};
use super::exchange::Params;
use super::own::{self, Own};
use super::wildcards::{WildcardMatch, WildcardMiss, Wildcards, is_wildcard};
use crate::config::{
    MAX_PARAMETERS, OutputEncoding, RouterOptions, ServiceConfig, parameter_count,
};

/// Endpoints of former configurations that are remembered. The newest stay.
const MAX_FORMER: usize = 10_000;

/// Maps requests to the endpoints of a configuration. Static segments win over parameters, as in KrakenD's router.
pub struct RouteTable {
    /// One tree for each method, as KrakenD's router has them, and in its order.
    methods: Vec<(String, Tree)>,
    /// `None` if no endpoint has a wildcard.
    wildcards: Option<Wildcards>,
    /// The endpoints in the configuration's order, then what the router answers by itself.
    routes: Vec<RouteEntry>,
    endpoints: usize,
    /// By endpoint: see [`RouteTable::stream_timeout`].
    stream_timeouts: Vec<Option<Duration>>,
    /// The index of the first endpoint that could not be added.
    first_rejected: Option<usize>,
    redirects_trailing_slash: bool,
    redirects_fixed_path: bool,
    removes_extra_slash: bool,
    tells_other_methods: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RouteEntry {
    method: String,
    /// The path as configured.
    pattern: String,
    /// The path in the trees' syntax, but with a wildcard still written as `*`.
    route: String,
}

#[derive(Default)]
struct Tree {
    exact: Router<usize>,
    /// The same in lower case, where a path in another case is to be corrected.
    any_case: Router<usize>,
}

/// What the table knows about a request.
#[derive(Debug, PartialEq)]
pub(crate) enum Lookup {
    /// Index of the route, and its parameters in the path's order, decoded.
    Found(usize, Params),
    Wildcard(WildcardMatch),
    /// A wildcard would take the path, but it has `.` or `..`.
    DotSegment,
    /// Only the path with (or without) the trailing slash is a route.
    TrailingSlash,
    /// This path is one, and nearly what was asked for.
    Fixed(String),
    /// The methods that the path has.
    OtherMethods(Vec<String>),
    Nothing,
}

impl RouteTable {
    /// The routes of a configuration. An endpoint that cannot be routed (a lenient parse lets them pass) is left out.
    pub fn new(config: &ServiceConfig) -> Self {
        let (first, last) = own::of(config);
        Self::with(config, &first, &last)
    }

    /// As [`RouteTable::new`], with the router's own routes.
    pub(crate) fn with(config: &ServiceConfig, first: &[Own], last: &[Own]) -> Self {
        let endpoints = config.endpoints.iter();
        let endpoints = endpoints.map(|it| RouteEntry {
            method: it.method.clone(),
            pattern: it.endpoint.clone(),
            route: it.route.clone(),
        });
        let mut table = Self::of(endpoints.collect(), &config.router, first);
        let write_timeout = config.write_timeout.filter(|it| !it.is_zero());
        let stream_timeouts = config.endpoints.iter().map(|it| {
            let timeout = it.timeout.min(write_timeout.unwrap_or(Duration::MAX));
            (it.output_encoding == OutputEncoding::NoOp).then_some(timeout)
        });
        table.stream_timeouts = stream_timeouts.collect();
        for own in last {
            table.add(own);
        }
        table
    }

    fn of(endpoints: Vec<RouteEntry>, router: &RouterOptions, first: &[Own]) -> Self {
        let mut table = RouteTable {
            methods: Vec::new(),
            wildcards: endpoints
                .iter()
                .any(|it| is_wildcard(&it.route))
                .then(Wildcards::default),
            endpoints: endpoints.len(),
            routes: endpoints,
            stream_timeouts: Vec::new(),
            first_rejected: None,
            redirects_trailing_slash: router.redirect_trailing_slash,
            redirects_fixed_path: router.redirect_fixed_path,
            removes_extra_slash: router.remove_extra_slash,
            tells_other_methods: router.method_not_allowed,
        };
        for own in first {
            table.add(own);
        }
        for index in 0..table.endpoints {
            table.insert(index);
        }
        table
    }

    fn add(&mut self, own: &Own) {
        self.routes.push(RouteEntry {
            method: own.method.to_owned(),
            pattern: own.path.clone(),
            route: own.route.clone(),
        });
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
        if parameter_count(path) + usize::from(path.ends_with('*')) > MAX_PARAMETERS {
            self.first_rejected.get_or_insert(index);
            return;
        }
        let known = self.methods.iter().position(|(name, _)| name == method);
        let at = known.unwrap_or_else(|| {
            self.methods.push((method.clone(), Tree::default()));
            self.methods.len() - 1
        });
        if let Some(wildcards) = &mut self.wildcards {
            if is_wildcard(path) {
                if !wildcards.insert(method, path, index) && index < self.endpoints {
                    self.first_rejected.get_or_insert(index);
                }
                return;
            }
            wildcards.reserve(method, path);
        }
        let tree = &mut self.methods[at].1;
        for route in to_routes(path) {
            if self.redirects_fixed_path {
                // Of two that differ in their case the first one is what others are corrected to.
                let _ = tree.any_case.insert(route.to_lowercase(), index);
            }
            if let Err(error) = tree.exact.insert(route, index) {
                tracing::debug!(%path, %error, "endpoint left out of the route table");
                if index < self.endpoints {
                    self.first_rejected.get_or_insert(index);
                }
            }
        }
    }

    /// The endpoints that this table and `former` have and `next` has not. Of two that take the same requests this table's counts.
    pub(crate) fn replaced_by(&self, next: &Self, former: Option<&Self>) -> Option<Self> {
        let mut known: HashSet<_> = next.routes.iter().collect();
        let former = former.into_iter().flat_map(|it| &it.routes);
        let gone = self.routes.iter().take(self.endpoints).chain(former);
        let gone = gone.filter(|endpoint| known.insert(endpoint));
        let gone: Vec<_> = gone.take(MAX_FORMER).cloned().collect();
        (!gone.is_empty()).then(|| Self::of(gone, &RouterOptions::default(), &[]))
    }

    /// The configured pattern that answers a request, such as `/users/{id}`. `path` is the path as sent, without the query.
    pub fn endpoint_of(&self, method: &str, path: &str) -> Option<&str> {
        let index = self.index_of(method, path)?;
        self.routes.get(index).map(|entry| entry.pattern.as_str())
    }

    /// The time after which the response to a request is cut off. `None` unless its endpoint is `no-op`.
    pub fn stream_timeout(&self, method: &str, path: &str) -> Option<Duration> {
        *self.stream_timeouts.get(self.index_of(method, path)?)?
    }

    fn index_of(&self, method: &str, path: &str) -> Option<usize> {
        let decoded = decode(path)?;
        let routed = if self.removes_extra_slash {
            clean(&decoded)
        } else {
            Cow::Borrowed(&*decoded)
        };
        match self.tree(method).and_then(|it| it.exact.at(&routed).ok()) {
            Some(found) => Some(*found.value),
            None => Some(self.wildcard(method, path).ok()?.index),
        }
    }

    /// The endpoint under which a request is counted. OPTIONS counts under its path's endpoint whether or not anything serves it,
    /// so that a version that loses CORS can be compared with one that has it.
    pub fn counted_endpoint(&self, method: &str, path: &str) -> Option<&str> {
        if method != "OPTIONS" {
            return self.endpoint_of(method, path);
        }
        let decoded = decode(path)?;
        let exact =
            (self.methods.iter()).filter_map(|it| Some(*it.1.exact.at(&decoded).ok()?.value));
        let wide =
            (self.methods.iter()).filter_map(|it| Some(self.wildcard(&it.0, path).ok()?.index));
        let index = exact.chain(wide).find(|it| *it < self.endpoints)?;
        self.routes.get(index).map(|entry| entry.pattern.as_str())
    }

    fn wildcard(&self, method: &str, sent: &str) -> Result<WildcardMatch, WildcardMiss> {
        let wildcards = self.wildcards.as_ref().ok_or(WildcardMiss::NoRoute)?;
        if self.removes_extra_slash {
            wildcards.find(method, &clean(sent))
        } else {
            wildcards.find(method, sent)
        }
    }

    /// Looks a path up, as the client sent it.
    pub(crate) fn lookup(&self, method: &str, sent: &str) -> Lookup {
        let decoded = decode(sent).unwrap_or(Cow::Borrowed(sent));
        let path = match self.removes_extra_slash {
            true => clean(&decoded),
            false => Cow::Borrowed(&*decoded),
        };
        // A parameter may be empty where something follows it (`/users//orders`), which the trees do not take.
        let filled = path.contains("//").then(|| with_empty(&path));
        let at = |tree: &Tree| {
            let found = taken(tree, &path);
            found.or_else(|| taken(tree, filled.as_deref()?))
        };
        if let Some(tree) = self.tree(method) {
            if let Some((index, params)) = at(tree) {
                return Lookup::Found(index, params);
            }
            if path != "/" && method != "CONNECT" {
                let is_prefix = |it: &Wildcards| it.lacks_only_slash(method, &path);
                if self.redirects_trailing_slash
                    && (tree.exact.at(&other_end(&path)).is_ok()
                        || self.wildcards.as_ref().is_some_and(is_prefix))
                {
                    return Lookup::TrailingSlash;
                }
                if let Some(fixed) = self.fixed(tree, &path) {
                    return Lookup::Fixed(fixed);
                }
            }
        }
        match self.wildcard(method, sent) {
            Ok(found) => return Lookup::Wildcard(found),
            Err(WildcardMiss::DotSegment) => return Lookup::DotSegment,
            Err(WildcardMiss::NoRoute) => {}
        }
        if self.tells_other_methods {
            let others = self.methods.iter().filter(|(name, tree)| {
                name != method && (at(tree).is_some() || self.wildcard(name, sent).is_ok())
            });
            let allowed: Vec<String> = others.map(|(name, _)| name.clone()).collect();
            if !allowed.is_empty() {
                return Lookup::OtherMethods(allowed);
            }
        }
        Lookup::Nothing
    }

    /// The path of a route that differs from this one in its case, in superfluous parts or in the slash at its end.
    fn fixed(&self, tree: &Tree, path: &str) -> Option<String> {
        if !self.redirects_fixed_path {
            return None;
        }
        let path = clean(path);
        let lower = path.to_lowercase();
        let found = tree.any_case.at(&lower).map(|found| *found.value);
        let found = found.or_else(|_| tree.any_case.at(&other_end(&lower)).map(|it| *it.value));
        let entry = self.routes.get(found.ok()?)?;
        Some(written_as(&entry.route, &path))
    }

    /// Fails with the method and path of the first endpoint that is not in the table.
    pub(crate) fn is_complete(&self) -> Result<(), String> {
        match self.first_rejected.and_then(|index| self.routes.get(index)) {
            Some(entry) => Err(format!("{} {}", entry.method, entry.pattern)),
            None => Ok(()),
        }
    }

    fn tree(&self, method: &str) -> Option<&Tree> {
        let found = self.methods.iter().find(|(name, _)| name == method);
        found.map(|(_, tree)| tree)
    }
}

impl std::fmt::Debug for RouteTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RouteTable")
            .field("routes", &self.routes)
            .finish_non_exhaustive()
    }
}

/// KrakenD's wildcard `/*` is the router's `/{*rest}`, which takes something only; parameters are written alike.
fn to_routes(path: &str) -> impl Iterator<Item = String> {
    let wildcard = path.strip_suffix('*').filter(|it| it.ends_with('/'));
    let routes = match wildcard {
        Some(prefix) => [Some(prefix.to_owned()), Some(format!("{prefix}{{*rest}}"))],
        None => [Some(path.to_owned()), None],
    };
    routes.into_iter().flatten()
}

/// The route that takes a path, with its parameters.
fn taken(tree: &Tree, path: &str) -> Option<(usize, Params)> {
    let found = tree.exact.at(path).ok()?;
    let params = found.params.iter().map(|(name, value)| {
        let value = if value == EMPTY { "" } else { value };
        (name.to_owned(), value.to_owned())
    });
    Some((*found.value, params.collect()))
}

/// The path with something in its empty parts. Slashes at both ends stay.
fn with_empty(path: &str) -> String {
    let last = path.matches('/').count();
    let parts = path.split('/').enumerate().map(|(at, part)| {
        let is_inside = at > 0 && at < last;
        if part.is_empty() && is_inside {
            EMPTY
        } else {
            part
        }
    });
    parts.collect::<Vec<_>>().join("/")
}

/// The path with a slash at its end where it has none, and without it where it has one.
fn other_end(path: &str) -> String {
    match path.strip_suffix('/') {
        Some(shorter) => shorter.to_owned(),
        None => format!("{path}/"),
    }
}

/// A pattern with a path's own values in the place of its parameters.
fn written_as(pattern: &str, path: &str) -> String {
    let mut rest = path.split('/');
    let mut written: Vec<Cow<'_, str>> = Vec::new();
    for segment in pattern.split('/') {
        let own = rest.next().unwrap_or_default();
        if parameter_count(segment) == 0 && segment != "*" {
            written.push(segment.replace("{{", "{").replace("}}", "}").into());
            continue;
        }
        written.push(match segment.split_once('{') {
            // Before a parameter there may be text.
            Some((before, _)) => {
                let value = own.chars().skip(before.chars().count());
                Cow::Owned(before.chars().chain(value).collect())
            }
            None => Cow::Borrowed(own),
        });
    }
    if pattern.ends_with("/*") {
        written.extend(rest.map(Cow::Borrowed));
    }
    written.join("/")
}
