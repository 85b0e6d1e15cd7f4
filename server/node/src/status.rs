//! The status that the node reports on its loopback port.

use std::sync::Arc;

use krakend_gossip::{GossipHandle, GossipMember, MemberRole, MemberState};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::applier::OrderApplier;
use crate::clock;
use crate::lease::{LeaseExpiryCause, LeaseStatus, LeaseTracker, LeaseView};
use crate::runtime::{ActiveEngine, GatewayRuntime};
use crate::settings::NodeSettings;
use crate::statistics::{SampleSpool, TrafficTotals};
use crate::store::NodeEnrollment;

/// The state of the node's connection to the managers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionStatus {
    Standalone,
    Enrolling,
    Joining,
    Joined {
        address: String,
        term: u64,
        relayed_by: Option<String>,
    },
    Rejected {
        message: String,
    },
}

/// The part of the node's status that background tasks update.
#[derive(Clone)]
pub struct NodeStatus {
    pub connection: ConnectionStatus,
    pub node: Option<(krakend_domain::NodeId, String)>,
    pub gossip: Option<GossipHandle>,
    pub last_error: Option<String>,
}

/// Builds status reports from the latest [`NodeStatus`] and from the components that it queries directly.
pub struct StatusReporter {
    status: Mutex<NodeStatus>,
    pub settings: NodeSettings,
    pub runtime: Arc<dyn GatewayRuntime>,
    pub applier: Arc<OrderApplier>,
    pub spool: Arc<SampleSpool>,
    pub lease: Arc<LeaseTracker>,
    pub totals: Arc<TrafficTotals>,
}

impl StatusReporter {
    pub fn new(
        settings: NodeSettings,
        runtime: Arc<dyn GatewayRuntime>,
        applier: Arc<OrderApplier>,
        spool: Arc<SampleSpool>,
        lease: Arc<LeaseTracker>,
        totals: Arc<TrafficTotals>,
    ) -> Self {
        let status = NodeStatus {
            connection: ConnectionStatus::Standalone,
            node: None,
            gossip: None,
            last_error: None,
        };
        Self {
            status: Mutex::new(status),
            settings,
            runtime,
            applier,
            spool,
            lease,
            totals,
        }
    }

    pub fn update(&self, change: impl FnOnce(&mut NodeStatus)) {
        change(&mut self.status.lock());
    }

    pub fn new_enrollment(&self, new_enrollment: &NodeEnrollment) {
        self.update(|status| {
            status.node = Some((new_enrollment.node_id, new_enrollment.fleet.to_string()));
            status.connection = ConnectionStatus::Joining;
        });
    }

    /// Records the end of a session. Returns true if the manager had accepted the node.
    pub fn end_session(&self) -> bool {
        let mut status = self.status.lock();
        let joined = matches!(status.connection, ConnectionStatus::Joined { .. });
        if joined {
            status.connection = ConnectionStatus::Joining;
        }
        joined
    }

    /// Records that the leader rejected the node. Returns true if this repeats the previous rejection.
    pub fn set_rejected(&self, message: &str) -> bool {
        let rejected = ConnectionStatus::Rejected {
            message: message.to_owned(),
        };
        let mut status = self.status.lock();
        let is_repeated = status.connection == rejected;
        status.connection = rejected;
        is_repeated
    }

    pub fn set_error(&self, text: &str) {
        self.update(|status| status.last_error = Some(text.to_owned()));
    }

    /// Returns the body of `/v1/status`.
    pub fn json(&self) -> Value {
        let lease = self.lease.view();
        let status = self.status.lock().clone();
        let relayed_by = match &status.connection {
            ConnectionStatus::Joined { relayed_by, .. } => relayed_by.clone(),
            _ => None,
        };
        let (state, manager, term, message) = match status.connection {
            ConnectionStatus::Standalone => ("standalone", None, None, None),
            ConnectionStatus::Enrolling => ("enrolling", None, None, status.last_error),
            ConnectionStatus::Joining => ("joining", None, None, status.last_error),
            ConnectionStatus::Joined { address, term, .. } => {
                ("joined", Some(address), Some(term), None)
            }
            ConnectionStatus::Rejected { message } => ("refused", None, None, Some(message)),
        };
        let (kind, version) = match self.runtime.kind() {
            ActiveEngine::Krakend { version } => ("krakend", version),
            ActiveEngine::Embedded => ("embedded", krakend_gateway::GATEWAY_VERSION.to_owned()),
        };
        let refusal = self
            .applier
            .last_acknowledgement()
            .filter(|ack| !ack.refusal.is_empty())
            .map(|ack| (ack.number, ack.refusal))
            .or_else(|| self.applier.missing_input());
        json!({
            "node_id": status.node.as_ref().map(|(id, _)| id.to_string()),
            "name": self.settings.name,
            "labels": self.settings.labels,
            "fleet": status.node.map(|(_, fleet)| fleet),
            "version": env!("CARGO_PKG_VERSION"),
            "state": state,
            "message": message,
            "manager": manager,
            "relayed_by": relayed_by,
            "term": term,
            "ready": self.runtime.is_ready(),
            "draining": self.runtime.is_draining(),
            "gateway": {
                "kind": kind, "version": version, "address": self.runtime.local_addr().to_string(),
            },
            "applied": self.applier.applied().map(|good| json!({
                "epoch": good.epoch, "generation": good.generation, "number": good.number,
                "digest": good.digest.to_string(), "rendered_digest": good.rendered.to_string(),
            })),
            "refusal": refusal.map(|(number, text)| json!({
                "number": number, "text": text,
            })),
            "mode": self.mode(&lease),
            "limits": {
                "level": lease.limits.level, "max_nodes": lease.limits.max_nodes,
                "features": lease.limits.features,
            },
            "free_version": self.free_version(&lease),
            "lease": lease.claims.as_ref().map(|claims| json!({
                "level": claims.level, "max_nodes": claims.max_nodes, "group_id": claims.group_id,
                "epoch": claims.epoch, "duration_ms": claims.duration_ms, "charged_ms": lease.charged_ms,
                "remaining_ms": claims.duration_ms.saturating_sub(lease.charged_ms),
                "clock_moved_ms": lease.clock_moved_ms,
            })),
            "samples_waiting": *self.spool.pending().borrow(),
        })
    }

    /// Returns the node's mode: `standalone`, `cluster` (with a valid lease) or `free`.
    fn mode(&self, lease: &LeaseView) -> &'static str {
        match lease.status {
            _ if self.settings.seeds.is_empty() => "standalone",
            LeaseStatus::Valid { .. } => "cluster",
            _ => "free",
        }
    }

    /// Explains why a node that is configured for a cluster runs with the free version's limits.
    fn free_version(&self, lease: &LeaseView) -> Option<Value> {
        if self.mode(lease) != "free" {
            return None;
        }
        let (reason, since) = match (lease.status, &lease.error) {
            (
                LeaseStatus::Expired {
                    cause,
                    since_wall_ms,
                },
                _,
            ) => {
                let reason = match cause {
                    LeaseExpiryCause::Time => "the lease has ended, and no manager has renewed it",
                    LeaseExpiryCause::WallClock => {
                        "the lease has ended, going by how long this machine's clock says that it was off"
                    }
                };
                (reason.to_owned(), Some(clock::rfc3339(since_wall_ms)))
            }
            (_, Some(error)) => (error.clone(), None),
            _ => ("no manager has given a lease yet".to_owned(), None),
        };
        Some(json!({ "reason": reason, "since": since }))
    }

    /// The watchdog's liveness check, which blocks if the gateway runtime is stuck. It ignores the disk and the managers, because
    /// their failure is no reason to kill a serving node.
    pub fn is_alive(&self) -> bool {
        self.runtime.is_ready();
        true
    }

    /// Returns the one-line summary for `systemctl status`.
    pub fn status_line(&self) -> String {
        let status = self.json();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut status_line = match text(&status["mode"]).as_str() {
            "standalone" => "standalone".to_owned(),
            "cluster" => format!("{}, licensed", text(&status["state"])),
            _ => format!("free version: {}", text(&status["free_version"]["reason"])),
        };
        match status["applied"]["number"].as_u64() {
            Some(number) => status_line.push_str(&format!("; serving version {number}")),
            None if self.runtime.is_ready() => {
                status_line.push_str("; serving the local configuration")
            }
            None => match status["refusal"]["text"].as_str() {
                Some(text) => {
                    let (number, cause) = (&status["refusal"]["number"], text.replace('\n', "; "));
                    status_line.push_str(&format!("; cannot serve version {number}: {cause}"));
                }
                None => status_line.push_str("; no configuration yet"),
            },
        }
        if self.runtime.is_draining() {
            status_line.push_str("; draining: no new traffic");
        }
        status_line
    }

    /// Returns the gossip handle while the node is a member of the pool.
    pub fn gossip(&self) -> Option<GossipHandle> {
        self.status.lock().gossip.clone()
    }

    /// Returns all other members known through gossip.
    pub fn gossip_members(&self) -> Vec<GossipMember> {
        let gossip = self.gossip();
        gossip.map(|gossip| gossip.members()).unwrap_or_default()
    }

    /// Returns the body of `/v1/members`.
    pub fn members(&self) -> Value {
        let mut members = self.gossip_members();
        members.sort_by_key(|member| (member.role, member.id));
        let members = members.into_iter().map(|member| {
            let state = match member.state {
                MemberState::Alive => "alive",
                MemberState::Suspect => "suspect",
                MemberState::Down => "down",
                MemberState::Left => "left",
                MemberState::Withdrawn => "withdrawn",
            };
            let role = match member.role {
                MemberRole::Manager => "manager",
                MemberRole::Node => "node",
            };
            json!({"id": member.id, "role": role, "address": member.addr, "state": state})
        });
        let this_node = self.gossip().map(|gossip| gossip.identity());
        let this_node = this_node.map(|this_node| {
            json!({"id": this_node.id, "role": "node", "address": this_node.addr, "state": "alive", "self": true})
        });
        let free_version = self.free_version(&self.lease.view());
        json!({
            "members": this_node.into_iter().chain(members).collect::<Vec<_>>(),
            "free_version": free_version,
        })
    }
}
