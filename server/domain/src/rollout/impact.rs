//! The possible effects of a change on each endpoint, derived from the difference between two configurations.

use std::collections::BTreeMap;

/// The impact of a change on each endpoint, by path and method. The default is empty, and so assumes that anything may have
/// changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeImpact(pub BTreeMap<(String, String), EndpointImpact>);

/// How a change affects one endpoint. The default describes an unaffected endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointImpact {
    /// Whether the change alters the endpoint's rendered configuration, its files, or the gateway implementation that serves it.
    pub is_changed: bool,
    pub is_added: bool,
    pub is_removed: bool,
    /// Whether the endpoint is removed but an added route receives its requests, which should therefore succeed as before.
    pub is_replaced: bool,
    /// Whether the change reroutes requests from or to this endpoint: an added endpoint takes some of its requests, or it receives
    /// those of a removed endpoint.
    pub is_shadowed: bool,
    /// Whether the change alters a setting that can make the gateway itself respond with 401 or 403.
    pub access_changed: bool,
    /// A rate limit differs, so a drop in 429 responses cannot be attributed to a refilled quota.
    pub limit_changed: bool,
    pub backends_changed: bool,
    /// Whether the change alters more than the endpoint's timing settings, so that its backends may get different requests or its
    /// clients different statuses.
    pub forwarding_changed: bool,
    /// Whether the change may make the listener reject different TLS handshakes or request headers. Applies to requests that match
    /// no route.
    pub listener_changed: bool,
    /// Whether the endpoint has a cache, which may be cold on a switched node.
    pub has_cache: bool,
    /// Whether, after the change, the endpoint has a single backend and passes that backend's status on to the client. The
    /// endpoint's own statuses then show every failed backend call.
    pub mirrors_backend_status: bool,
    /// The URL patterns of the endpoint's backends, both before and after the change.
    pub backends: Vec<String>,
    /// The backends that the endpoint no longer calls.
    pub former_backends: Vec<String>,
    /// The backends that the endpoint did not call before.
    pub added_backends: Vec<String>,
    /// The hosts that the change adds to the endpoint, as statistics label them.
    pub added_hosts: Vec<String>,
    /// The added backends of which it is known which former backend they replace.
    pub replaced_backends: Vec<BackendReplacement>,
    /// If the old and the new version serve the same requests under different paths, the counterpart of this endpoint's path. The
    /// judge uses it to compare the same requests.
    pub alias_path: Option<String>,
}

/// The URL patterns of a backend before and after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendReplacement {
    pub former: String,
    pub added: String,
}

impl EndpointImpact {
    /// Returns the former backends whose calls the backend with this [`backend_key`] may have taken over: the one that it
    /// replaces if that is known, or else all.
    pub(super) fn predecessors_of(&self, key: &str) -> &[String] {
        match self.replacement_by(key) {
            Some(replacement) => std::slice::from_ref(&replacement.former),
            None => &self.former_backends,
        }
    }

    pub(super) fn replacement_by(&self, key: &str) -> Option<&BackendReplacement> {
        self.replaced_backends
            .iter()
            .find(|it| backend_key(&it.added) == key)
    }
}

pub(super) static UNKNOWN_IMPACT: EndpointImpact = EndpointImpact {
    is_changed: true,
    is_added: false,
    is_removed: false,
    is_replaced: false,
    is_shadowed: false,
    access_changed: true,
    limit_changed: true,
    backends_changed: true,
    forwarding_changed: true,
    listener_changed: true,
    has_cache: false,
    mirrors_backend_status: false,
    backends: Vec::new(),
    former_backends: Vec::new(),
    added_backends: Vec::new(),
    added_hosts: Vec::new(),
    replaced_backends: Vec::new(),
    alias_path: None,
};

impl ChangeImpact {
    pub fn for_endpoint(&self, path: &str, method: &str) -> &EndpointImpact {
        let exact = self.0.get(&(path.into(), method.into()));
        // The entry for requests that match no route has an empty method, which stands for any method.
        let any_method = || self.0.get(&(path.into(), String::new()));
        exact.or_else(any_method).unwrap_or(&UNKNOWN_IMPACT)
    }

    /// See [`EndpointImpact::listener_changed`].
    pub fn changes_listener(&self) -> bool {
        self.for_endpoint(crate::series::NO_ROUTE, "")
            .listener_changed
    }

    /// Each endpoint's [`EndpointImpact::alias_path`], by path and method.
    pub(super) fn aliases(&self) -> BTreeMap<(&str, &str), &str> {
        let aliases = self.0.iter().filter_map(|((path, method), impact)| {
            Some((
                (path.as_str(), method.as_str()),
                impact.alias_path.as_deref()?,
            ))
        });
        aliases.collect()
    }

    /// The paths and methods of the endpoints that call each backend, by [`backend_key`].
    pub(super) fn callers(&self) -> BTreeMap<String, Vec<(&str, &str)>> {
        let mut callers = BTreeMap::<_, Vec<_>>::new();
        for ((path, method), impact) in &self.0 {
            for pattern in &impact.backends {
                let backend_callers = callers.entry(backend_key(pattern)).or_default();
                backend_callers.push((path.as_str(), method.as_str()));
            }
        }
        callers
    }
}

/// Strips the parameters from a URL pattern, so that statistics can be matched with the configuration: KrakenD reports `{{.Id}}`
/// where the configuration has `{id}`.
pub fn backend_key(pattern: &str) -> String {
    let mut depth = 0_u32;
    let outside = pattern.trim_start_matches('/').chars().filter(|it| {
        let was_outside = depth == 0;
        match it {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        was_outside && depth == 0
    });
    outside.collect()
}
