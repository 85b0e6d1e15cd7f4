//! The leases of one session: renewed long before they end, and at once when limits or keys change.

use std::time::{Duration, Instant};

use krakend_domain::{Command, CommandOutput, LicenseLimits, Millis, NodeId, NodeState};
use krakend_proto::{LeaseClaims, node as wire};
use krakend_raft::ProposeError;
use tonic::Status;

use super::NodeServiceContext;
use crate::{clock, propose::propose};

/// A renewal that was not written is tried again after this.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// When a node was given its last lease, and with which limits.
pub struct LeaseRenewer {
    node_id: NodeId,
    until_ms: Millis,
    issued: Option<IssuedLease>,
    key_changed: bool,
    last_attempt: Option<Instant>,
    /// Of a third of the lease, so that nodes which began together do not renew together.
    jitter: f64,
}

struct IssuedLease {
    at: Instant,
    limits: LicenseLimits,
    /// Of the group that it was given in.
    epoch: u64,
}

impl LeaseRenewer {
    /// For a node whose registration is committed, with a lease until then.
    pub fn new(node_id: NodeId, until_ms: Millis) -> Self {
        Self {
            node_id,
            until_ms,
            issued: None,
            key_changed: false,
            last_attempt: None,
            jitter: rand::random_range(0.75..1.0),
        }
    }

    /// The end of the newest lease that this session has had written.
    pub fn until_ms(&self) -> Millis {
        self.until_ms
    }

    /// The next lease must be signed with another key.
    pub fn key_changed(&mut self) {
        self.key_changed = true;
    }

    /// The lease to be sent now, if any. All but the first, which the registration has paid for, are written before they are
    /// signed: a leader without a group renews nothing. `heard_ms` is the node's newest word on its boot clock.
    pub async fn next(
        &mut self,
        context: &NodeServiceContext,
        node_clock_ms: u64,
    ) -> Result<Option<wire::Lease>, Status> {
        let state = context.group.stale().state;
        let limits = state.license_status(clock::group_time_ms(&state)).limits;
        let renewal_interval = Duration::from_millis(context.settings.lease_ms / 3);
        if let Some(issued) = &self.issued {
            let is_due = issued.at.elapsed() >= renewal_interval.mul_f64(self.jitter)
                || issued.limits != limits
                || issued.epoch != state.meta().epoch
                || self.key_changed;
            let is_backing_off = self
                .last_attempt
                .is_some_and(|at| at.elapsed() < RETRY_DELAY);
            if !is_due || is_backing_off || !self.renew(context).await? {
                return Ok(None);
            }
        }
        self.key_changed = false;
        self.issued = Some(IssuedLease {
            at: Instant::now(),
            limits,
            epoch: state.meta().epoch,
        });
        Ok(sign_lease(context, self.node_id, node_clock_ms))
    }

    /// Writes that the lease goes on. False: not now.
    async fn renew(&mut self, context: &NodeServiceContext) -> Result<bool, Status> {
        self.last_attempt = Some(Instant::now());
        let state = context.group.stale().state;
        let command = Command::RenewLease {
            node_id: self.node_id,
            until_ms: clock::group_time_ms(&state).saturating_add(context.settings.lease_ms),
        };
        match propose(&context.group, command).await {
            Ok(proposed) => {
                if let CommandOutput::Registered { lease_until_ms, .. } = proposed.applied {
                    self.until_ms = lease_until_ms;
                }
                Ok(true)
            }
            Err(ProposeError::Rejected { rejected, .. }) => {
                Err(Status::aborted(rejected.to_string()))
            }
            Err(error) => {
                tracing::debug!("a lease was not renewed: {error}");
                Ok(false)
            }
        }
    }
}

/// The limits, signed for this node; none for a node that the group has taken out.
fn sign_lease(
    context: &NodeServiceContext,
    node_id: NodeId,
    node_clock_ms: u64,
) -> Option<wire::Lease> {
    let state = context.group.stale().state;
    let node = state.node(node_id)?;
    if !matches!(node.state, NodeState::Active | NodeState::Unreachable) {
        return None;
    }
    let now_ms = clock::group_time_ms(&state);
    let limits = state.license_status(now_ms).limits;
    let claims = LeaseClaims {
        group_id: state.meta().group_id.unwrap_or_default().to_string(),
        node_id: node_id.to_string(),
        level: limits.level,
        max_nodes: limits.max_nodes,
        features: limits.features,
        issued_ms: now_ms,
        duration_ms: context.settings.lease_ms,
        epoch: state.meta().epoch,
    };
    Some(wire::Lease {
        heard_ms: node_clock_ms,
        ..context.trust.ring().in_use().lease_signer.sign(&claims)
    })
}
