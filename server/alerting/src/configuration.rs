//! The parts of a fleet's configuration versions that the rules need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use krakend_domain::{
    ChangeImpact, IncidentSubject, NodeState, VersionRecord, VersionStatus, backend_key,
};

use crate::FleetContext;

/// How many of the newest versions are searched for a change.
pub const RECENT_VERSIONS: usize = 12;

/// An endpoint, as nodes name it in their statistics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointName {
    pub path: String,
    pub method: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackendOutline {
    /// Without their schemes. A host that only nodes know, as from a variable, is left out.
    pub hosts: Vec<String>,
    /// The result of [`backend_key`] for the URL pattern.
    pattern_key: String,
}

/// A version's endpoints with their backends.
pub type ConfigurationOutline = BTreeMap<EndpointName, Vec<BackendOutline>>;

/// Parses documents, which this crate does not do itself.
pub trait ConfigurationReader {
    /// Returns `None` if the document cannot be read.
    fn outline(&self, version: &VersionRecord) -> Option<Arc<ConfigurationOutline>>;

    fn impact(&self, old: &VersionRecord, new: &VersionRecord) -> Arc<ChangeImpact>;
}

impl EndpointName {
    pub fn new(method: &str, path: &str) -> Self {
        Self {
            path: path.into(),
            method: method.into(),
        }
    }

    /// Whether this is `(no route)` or `(other)`.
    pub(crate) fn is_pseudo(&self) -> bool {
        self.path.starts_with('(')
    }

    pub(crate) fn to_subject(&self) -> IncidentSubject {
        IncidentSubject::Endpoint {
            method: self.method.clone(),
            path: self.path.clone(),
        }
    }
}

impl BackendOutline {
    pub fn new<'h>(hosts: impl IntoIterator<Item = &'h str>, url_pattern: &str) -> Self {
        let known = hosts.into_iter().filter(|host| !host.contains('{'));
        Self {
            hosts: known.map(|host| host_name(host).to_owned()).collect(),
            pattern_key: pattern_key(url_pattern),
        }
    }

    /// Whether the series with these names may count this backend's calls.
    pub fn is_counted_as(&self, host: &str, url_pattern: &str) -> bool {
        self.matches(host, &pattern_key(url_pattern))
    }

    /// Whether a series with this host and [`pattern_key`] may count this backend's calls.
    pub(crate) fn matches(&self, host: &str, key: &str) -> bool {
        let is_unknown = self.hosts.is_empty() || host.starts_with('(');
        self.pattern_key == key
            && (is_unknown || self.hosts.iter().any(|own| own == host_name(host)))
    }
}

/// Statistics hide the values of a pattern's query.
pub(crate) fn pattern_key(url_pattern: &str) -> String {
    backend_key(url_pattern.split('?').next().unwrap_or_default())
}

/// A host without its scheme, as causes and labels name it.
pub fn host_name(url: &str) -> &str {
    let name = url.split_once("://").map_or(url, |(_, rest)| rest);
    name.trim_end_matches('/')
}

/// The outlines of the versions that a fleet's nodes serve. It is empty if one cannot be read.
pub(crate) struct ServedOutlines(Vec<Arc<ConfigurationOutline>>);

impl ServedOutlines {
    pub fn new(context: FleetContext<'_>) -> Self {
        let nodes = context.state.nodes_of(context.fleet);
        let active = nodes.filter(|node| node.state == NodeState::Active);
        let mut numbers: BTreeSet<_> = active
            .filter_map(|node| Some(node.applied.as_ref()?.number))
            .collect();
        if numbers.is_empty() {
            numbers.insert(context.state.serving_version(context.fleet));
        }
        let outlines = numbers.into_iter().map(|number| {
            let version = context.state.version(context.fleet, number)?;
            context.configurations.outline(version)
        });
        Self(outlines.collect::<Option<_>>().unwrap_or_default())
    }

    pub fn is_known(&self) -> bool {
        !self.0.is_empty()
    }

    pub fn contains(&self, endpoint: &EndpointName) -> bool {
        self.0.is_empty()
            || endpoint.is_pseudo()
            || self.0.iter().any(|outline| outline.contains_key(endpoint))
    }

    pub fn backends_of(&self, endpoint: &EndpointName) -> &[BackendOutline] {
        let newest = self
            .0
            .iter()
            .rev()
            .find_map(|outline| outline.get(endpoint));
        newest.map_or(&[], Vec::as_slice)
    }

    /// The endpoints that may call the backend with these names in the statistics.
    pub fn callers(&self, host: &str, url_pattern: &str) -> BTreeSet<&EndpointName> {
        let key = pattern_key(url_pattern);
        let endpoints = self.0.iter().flat_map(|outline| outline.iter());
        let callers = endpoints
            .filter(|(_, backends)| backends.iter().any(|backend| backend.matches(host, &key)));
        callers.map(|(name, _)| name).collect()
    }
}

impl<'a> FleetContext<'a> {
    /// Whether a recent version has the backend with these names in the statistics.
    pub(crate) fn has_called(self, host: &str, url_pattern: &str) -> bool {
        let versions = self.served_versions();
        let outlines = versions.filter_map(|version| self.configurations.outline(version));
        let outlines = ServedOutlines(outlines.collect());
        !outlines.callers(host, url_pattern).is_empty()
    }

    /// The recent versions that a node has served, newest first.
    pub(crate) fn served_versions(self) -> impl Iterator<Item = &'a VersionRecord> {
        let versions = self.state.versions(self.fleet).take(RECENT_VERSIONS);
        versions.map(AsRef::as_ref).filter(move |version| {
            match self.state.version_status(self.fleet, version.number) {
                VersionStatus::Served | VersionStatus::RolledBack => true,
                VersionStatus::Refused => false,
                VersionStatus::Ordered | VersionStatus::Staged => {
                    let mut applied = self
                        .state
                        .nodes_of(self.fleet)
                        .flat_map(|node| &node.applied);
                    applied.any(|applied| applied.number == version.number)
                }
            }
        })
    }
}
