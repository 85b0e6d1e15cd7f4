//! The requests and the versions of the tests' fleet.

use std::sync::Arc;

use krakend_domain::{ChangeImpact, EndpointImpact, NO_ROUTE, VersionRecord};

use crate::{
    BackendOutline, CallFailure, ConfigurationOutline, ConfigurationReader, EndpointName,
    FailureSource,
};

pub const PATHS: [&str; 4] = ["/orders/a", "/orders/b", "/orders/c", "/users"];

/// Requests that each node has in ten seconds.
#[derive(Clone)]
pub struct Load {
    pub path: &'static str,
    pub statuses: Vec<u16>,
    pub count: u64,
    pub latency_ms: f64,
    pub only_node: Option<u128>,
    pub source: Option<FailureSource>,
}

pub fn responses(path: &'static str, status: u16, count: u64) -> Load {
    Load {
        path,
        statuses: vec![status],
        count,
        latency_ms: 20.0,
        only_node: None,
        source: None,
    }
}

pub fn ok(path: &'static str) -> Load {
    responses(path, 200, 20)
}

pub fn refused(path: &'static str) -> Load {
    responses(path, 500, 20).with_failure(CallFailure::Refused)
}

pub fn healthy() -> Vec<Load> {
    PATHS.map(ok).into()
}

/// The healthy traffic, except for the paths of `loads`.
pub fn except(loads: impl IntoIterator<Item = Load>) -> Vec<Load> {
    let mut loads = Vec::from_iter(loads);
    let mut rest = healthy();
    rest.retain(|other| loads.iter().all(|load| load.path != other.path));
    loads.extend(rest);
    loads
}

pub fn orders_are_down() -> Vec<Load> {
    except(PATHS[..3].iter().map(|path| refused(path)))
}

pub fn host_of(path: &str) -> String {
    format!("{}:8000", path.split('/').nth(1).unwrap_or_default())
}

impl Load {
    pub fn with_failure(mut self, failure: CallFailure) -> Self {
        self.source = Some(FailureSource::Call {
            host: Some(host_of(self.path)),
            failure,
        });
        self
    }

    pub fn refused_by(mut self, host: &str) -> Self {
        self.source = Some(FailureSource::Call {
            host: Some(host.into()),
            failure: CallFailure::Refused,
        });
        self
    }

    pub fn rejected(mut self, reason: &str) -> Self {
        self.source = Some(FailureSource::Rejection {
            reason: reason.into(),
            title: reason.into(),
            status: self.statuses[0],
        });
        self
    }

    /// Counts the requests under a pseudo status too.
    pub fn marked(mut self, status: u16) -> Self {
        self.statuses.push(status);
        self
    }

    pub fn taking(mut self, latency_ms: f64) -> Self {
        self.latency_ms = latency_ms;
        self
    }

    pub fn on_node(mut self, node: u128) -> Self {
        self.only_node = Some(node);
        self
    }
}

#[derive(Clone)]
pub struct TestVersion {
    pub paths: Vec<&'static str>,
    /// `NO_ROUTE` stands for the listener.
    pub changed: Vec<&'static str>,
}

pub fn changing(path: &'static str) -> TestVersion {
    TestVersion {
        paths: PATHS.into(),
        changed: vec![path],
    }
}

pub struct TestVersions(pub Vec<TestVersion>);

impl ConfigurationReader for TestVersions {
    fn outline(&self, version: &VersionRecord) -> Option<Arc<ConfigurationOutline>> {
        let paths = self.0[version.number as usize - 1].paths.iter();
        let outline = paths.map(|path| {
            (
                EndpointName::new("GET", path),
                vec![BackendOutline::new([host_of(path).as_str()], path)],
            )
        });
        Some(Arc::new(outline.collect()))
    }

    fn impact(&self, old: &VersionRecord, new: &VersionRecord) -> Arc<ChangeImpact> {
        let versions = &self.0[old.number as usize..new.number as usize];
        // Like a real diff, it lists only the endpoints of the two documents.
        let documents = [old, new].map(|version| &self.0[version.number as usize - 1]);
        let paths = documents.iter().flat_map(|document| &document.paths);
        let impacts = paths.copied().chain([NO_ROUTE]).map(|path| {
            let is_changed = versions
                .iter()
                .any(|version| version.changed.contains(&path));
            let impact = EndpointImpact {
                is_changed,
                listener_changed: is_changed && path == NO_ROUTE,
                ..EndpointImpact::default()
            };
            ((path.into(), String::new()), impact)
        });
        Arc::new(ChangeImpact(impacts.collect()))
    }
}
