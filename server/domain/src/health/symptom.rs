//! The kinds of problems that the health check finds.

use super::recent_counts::{FailureClass, RequestCounts};
use super::refusals::Refusal;
use crate::{FleetName, IncidentKey, IncidentSubject, IncidentValue, NodeId};

/// The kind of problem that a health check found, with its measurements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthSymptom {
    /// Requests to the whole fleet fail; the endpoint with the most failures is named.
    Fleet {
        requests: u64,
        failed: u64,
        worst: Option<(String, String)>,
    },
    /// Requests to one endpoint (path, method) fail.
    Endpoint {
        name: (String, String),
        requests: u64,
        failed: u64,
    },
    /// The clients of one endpoint give up before it responds.
    Abandoned {
        name: (String, String),
        requests: u64,
        abandoned: u64,
    },
    /// Nearly all requests to one endpoint get 401, although they used to succeed.
    Unauthorized {
        name: (String, String),
        requests: u64,
        unauthorized: u64,
    },
    /// Nearly all requests to one endpoint get 4xx responses other than 401, and its successes have dropped.
    ClientErrors {
        name: (String, String),
        requests: u64,
        rejected: u64,
        /// Whether hardly any requests to the fleet succeed.
        is_fleet_wide: bool,
    },
    /// Nearly all requests to one endpoint are redirected, and its successes have dropped.
    Redirected {
        name: (String, String),
        requests: u64,
        redirected: u64,
    },
    /// Nearly all responses of one endpoint lack a backend's data, although they used to be complete.
    Incomplete {
        name: (String, String),
        requests: u64,
        incomplete: u64,
    },
    /// Calls to one backend (host, URL pattern) fail, although the gateway may respond without that backend.
    Backend {
        name: (String, String),
        requests: u64,
        failed: u64,
    },
    /// Requests to one node fail.
    Node {
        id: NodeId,
        requests: u64,
        failed: u64,
    },
    /// One node leaves requests unserved without a 5xx response, while other nodes serve them.
    NodeRefusal {
        id: NodeId,
        refusal: Refusal,
        requests: u64,
        refused: u64,
    },
    /// The gateway of a node has crashed and restarted, by itself or with the node.
    Restarts {
        id: NodeId,
        restarts: u64,
        /// Whether all nodes in traffic restart that often.
        is_fleet_wide: bool,
    },
    /// Ephemeral nodes die one after the other.
    CrashLoop {
        crashes: u64,
        /// Whether more than one crash left the fleet without a node in traffic.
        is_fleet_wide: bool,
    },
    /// Active nodes that report no statistics.
    Silent { nodes: Vec<NodeId> },
    /// Clients request endpoints that a version removed. `worst` is the most requested one.
    RemovedEndpoints {
        requests: u64,
        missed: u64,
        worst: (String, String),
    },
    /// Since a configuration version was published, requests to the whole fleet or to one endpoint get 4xx responses that they
    /// did not get before. Failed TLS handshakes count as such responses without a route, and need no version.
    Rejected {
        fleet_wide: bool,
        /// The affected endpoint, or the worst one if the whole fleet is affected. An empty method stands for all methods.
        endpoint: Option<(String, String)>,
        requests: u64,
        rejected: u64,
    },
    /// Steady traffic dropped sharply after a configuration version was published, or with an invalid certificate.
    /// Both values are requests per minute.
    TrafficDrop { before: u64, current: u64 },
}

impl HealthSymptom {
    pub fn value(&self) -> IncidentValue {
        match *self {
            Self::Fleet {
                requests,
                failed: count,
                ..
            }
            | Self::Endpoint {
                requests,
                failed: count,
                ..
            }
            | Self::Backend {
                requests,
                failed: count,
                ..
            }
            | Self::Node {
                requests,
                failed: count,
                ..
            }
            | Self::Abandoned {
                requests,
                abandoned: count,
                ..
            }
            | Self::Unauthorized {
                requests,
                unauthorized: count,
                ..
            }
            | Self::Incomplete {
                requests,
                incomplete: count,
                ..
            }
            | Self::Redirected {
                requests,
                redirected: count,
                ..
            }
            | Self::ClientErrors {
                requests,
                rejected: count,
                ..
            }
            | Self::RemovedEndpoints {
                requests,
                missed: count,
                ..
            }
            | Self::NodeRefusal {
                requests,
                refused: count,
                ..
            }
            | Self::Rejected {
                requests,
                rejected: count,
                ..
            } => IncidentValue::share(count, requests),
            Self::Restarts { restarts, .. } => IncidentValue::count(restarts),
            Self::CrashLoop { crashes, .. } => IncidentValue::count(crashes),
            Self::Silent { ref nodes } => IncidentValue::count(nodes.len() as u64),
            Self::TrafficDrop { before, current } => {
                IncidentValue::share(before.saturating_sub(current), before)
            }
        }
    }

    /// Replaces the measurements of a symptom of failed requests.
    pub(super) fn set_counts(&mut self, counts: RequestCounts) {
        if let Self::Fleet {
            requests, failed, ..
        }
        | Self::Endpoint {
            requests, failed, ..
        }
        | Self::Backend {
            requests, failed, ..
        }
        | Self::Abandoned {
            requests,
            abandoned: failed,
            ..
        }
        | Self::Unauthorized {
            requests,
            unauthorized: failed,
            ..
        }
        | Self::Incomplete {
            requests,
            incomplete: failed,
            ..
        }
        | Self::Redirected {
            requests,
            redirected: failed,
            ..
        }
        | Self::ClientErrors {
            requests,
            rejected: failed,
            ..
        } = self
        {
            (*requests, *failed) = (counts.total, counts.failed);
        }
    }

    /// Which requests count as this symptom's failures.
    pub(super) fn failure_class(&self) -> FailureClass {
        match self {
            Self::Abandoned { .. } => FailureClass::Abandoned,
            Self::Unauthorized { .. } => FailureClass::Unauthorized,
            Self::Incomplete { .. } => FailureClass::Incomplete,
            Self::Redirected { .. } => FailureClass::Redirected,
            Self::ClientErrors { .. } => FailureClass::ClientError,
            _ => FailureClass::ServerError,
        }
    }

    /// The identity of the incident that reports this symptom.
    pub fn incident_key(&self, fleet: &FleetName) -> IncidentKey {
        let endpoint = |(path, method): &(String, String)| IncidentSubject::Endpoint {
            method: method.clone(),
            path: path.clone(),
        };
        let (kind, subject) = match self {
            Self::Fleet { .. } => ("requests-failing", IncidentSubject::Fleet),
            Self::Endpoint { name, .. } => ("endpoint-failing", endpoint(name)),
            Self::Abandoned { name, .. } => ("endpoint-hanging", endpoint(name)),
            Self::Unauthorized { name, .. } => ("endpoint-unauthorized", endpoint(name)),
            Self::Incomplete { name, .. } => ("endpoint-incomplete", endpoint(name)),
            Self::Redirected { name, .. } => ("endpoint-redirecting", endpoint(name)),
            Self::ClientErrors { name, .. } => ("endpoint-client-errors", endpoint(name)),
            Self::Backend {
                name: (host, url_pattern),
                ..
            } => (
                "backend-failing",
                IncidentSubject::Backend {
                    host: host.clone(),
                    url_pattern: url_pattern.clone(),
                },
            ),
            Self::Node { id, .. } => ("node-failing", IncidentSubject::Node(*id)),
            Self::NodeRefusal {
                id,
                refusal: Refusal::Abandoned(_),
                ..
            } => (
                crate::incident::NODE_HANGING_KIND,
                IncidentSubject::Node(*id),
            ),
            Self::NodeRefusal { id, .. } => (
                crate::incident::NODE_REFUSING_KIND,
                IncidentSubject::Node(*id),
            ),
            Self::Restarts { id, .. } => ("gateway-restarting", IncidentSubject::Node(*id)),
            Self::CrashLoop { .. } => ("nodes-crashing", IncidentSubject::Fleet),
            Self::Silent { .. } => ("statistics-silent", IncidentSubject::Fleet),
            Self::RemovedEndpoints { .. } => {
                (crate::incident::ENDPOINTS_GONE_KIND, IncidentSubject::Fleet)
            }
            Self::Rejected {
                fleet_wide: false,
                endpoint: Some(name),
                ..
            } => ("endpoint-refusing", endpoint(name)),
            Self::Rejected { .. } => (
                crate::incident::REQUESTS_REFUSED_KIND,
                IncidentSubject::Fleet,
            ),
            Self::TrafficDrop { .. } => {
                (crate::incident::TRAFFIC_FALLEN_KIND, IncidentSubject::Fleet)
            }
        };
        IncidentKey {
            kind: kind.into(),
            fleet: Some(fleet.clone()),
            subject,
        }
    }
}
