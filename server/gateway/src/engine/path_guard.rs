//! Gives the requests of an endpoint whose checks read the path one spelling, with either gateway.
//!
//! A check compares text, whereas the router decodes a path and backends may also clean it. Without
//! the guard, `/users//orders` could pass as `/users/orders` and be served as `/users/{id}/orders`.
//! Other endpoints get their requests as KrakenD passes them on.

use std::borrow::Cow;

use http::Uri;
use http::request::Parts;
use krakend_routing::Router;

use crate::check::read_leniently;
use crate::config::{EndpointConfig, ExtraConfig, ServiceConfig};
use crate::features::reads_path;
use crate::protocol::canonical_path::{AmbiguousPathError, ExtraSlashes, canonical_path};

#[derive(Debug)]
pub struct PathGuard {
    /// By the index of the endpoint.
    levels: Vec<GuardLevel>,
    extra_slashes: ExtraSlashes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GuardLevel {
    Off,
    Path,
    /// KrakenD also copies a parameter into a backend's query, without escaping it.
    PathAndQuery,
}

impl PathGuard {
    /// Creates the guard in front of a real KrakenD. Returns `None` if no check reads a path. It
    /// reads the source files of scripts.
    pub fn for_document(document: &[u8]) -> Option<Self> {
        let config = read_leniently(document)?;
        let mut guard = Self::for_config(&config)?;
        for (level, endpoint) in guard.levels.iter_mut().zip(&config.endpoints) {
            if *level == GuardLevel::Path && fills_in_query(endpoint) {
                *level = GuardLevel::PathAndQuery;
            }
        }
        Some(guard)
    }

    pub(super) fn for_config(config: &ServiceConfig) -> Option<Self> {
        let guards_all = has_path_check(&config.extra);
        let level_of = |endpoint| {
            if guards_all || endpoint_has_path_check(endpoint) {
                return GuardLevel::Path;
            }
            GuardLevel::Off
        };
        let levels: Vec<GuardLevel> = config.endpoints.iter().map(level_of).collect();
        if !levels.contains(&GuardLevel::Path) {
            return None;
        }
        let extra_slashes = if config.router.remove_extra_slash {
            ExtraSlashes::Remove
        } else {
            ExtraSlashes::Reject
        };
        Some(Self {
            levels,
            extra_slashes,
        })
    }

    /// Rewrites the path of a guarded endpoint's request to its canonical form. `routes` must come
    /// from the same configuration.
    ///
    /// # Errors
    /// The request must get 400.
    pub fn normalize(&self, routes: &Router, head: &mut Parts) -> Result<(), AmbiguousPathError> {
        let path = head.uri.path();
        let canonical = canonical_path(path, self.extra_slashes);
        let breaks_query = |path: &str| path.contains('&') || path.contains("%20");
        if matches!(canonical, Ok(Cow::Borrowed(path)) if !breaks_query(path)) {
            return Ok(());
        }
        let index = routes.index_of(head.method.as_str(), path);
        let level = index.and_then(|index| self.levels.get(index).copied());
        if matches!(level, None | Some(GuardLevel::Off)) {
            return Ok(());
        }
        let canonical = canonical?;
        if level == Some(GuardLevel::PathAndQuery) && breaks_query(&canonical) {
            return Err(AmbiguousPathError::QuerySeparator);
        }
        head.uri = with_path(&head.uri, &canonical).ok_or(AmbiguousPathError::Encoding)?;
        Ok(())
    }
}

fn fills_in_query(endpoint: &EndpointConfig) -> bool {
    let patterns = endpoint.backends.iter().map(|backend| &backend.url_pattern);
    let mut queries = patterns.filter_map(|pattern| pattern.split_once('?'));
    queries.any(|(_, query)| query.contains('{'))
}

fn endpoint_has_path_check(endpoint: &EndpointConfig) -> bool {
    let mut backends = endpoint.backends.iter();
    has_path_check(&endpoint.extra) || backends.any(|backend| has_path_check(&backend.extra))
}

fn has_path_check(extra: &ExtraConfig) -> bool {
    let mut namespaces = extra.0.iter();
    namespaces.any(|(namespace, options)| reads_path(namespace, options))
}

/// Returns `None` if the escapes make the target too long.
fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.try_into().ok()?);
    Uri::from_parts(parts).ok()
}
