//! Issues the leases of one session. They are renewed long before they expire, and at once when limits or keys change.

use std::time::{Duration, Instant};

use krakend_domain::{Command, CommandOutput, LicenseLimits, Millis, NodeId, NodeState};
use krakend_proto::{LeaseClaims, node as wire};
use krakend_raft::ProposeError;
use tonic::Status;

use super::NodeServiceContext;
use crate::{clock, propose::propose};

/// Delay before retrying a renewal that was not committed.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Tracks when a node received its last lease and with which limits, to decide when to renew it.
pub struct LeaseRenewer {
    node_id: NodeId,
    until_ms: Millis,
    issued: Option<IssuedLease>,
    key_changed: bool,
    last_attempt: Option<Instant>,
    /// A random factor on the renewal interval (a third of the lease), so that nodes that started together do not renew together.
    jitter: f64,
}

struct IssuedLease {
    at: Instant,
    limits: LicenseLimits,
    /// The group's epoch when the lease was issued.
    epoch: u64,
}

impl LeaseRenewer {
    /// Creates the renewer for a node whose registration is committed, with a lease that expires at `until_ms`.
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

    /// The expiry of the latest lease that this session has committed.
    pub fn until_ms(&self) -> Millis {
        self.until_ms
    }

    /// The next lease must be signed with another key.
    pub fn key_changed(&mut self) {
        self.key_changed = true;
    }

    /// Returns the lease to send now, if any. The first was committed with the registration. Later ones are committed before they
    /// are signed, so a leader without a quorum renews nothing. `node_clock_ms` is the latest boot clock reading that the node
    /// sent.
    pub async fn next(
        &mut self,
        context: &NodeServiceContext,
        node_clock_ms: u64,
    ) -> Result<Option<wire::Lease>, Status> {
        let (limits, epoch) = context.group.inspect(|state| {
            let license = state.license_status(clock::group_time_ms(state));
            (license.limits, state.meta().epoch)
        });
        let renewal_interval = Duration::from_millis(context.settings.lease_ms / 3);
        if let Some(issued) = &self.issued {
            let is_due = issued.at.elapsed() >= renewal_interval.mul_f64(self.jitter)
                || issued.limits != limits
                || issued.epoch != epoch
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
            epoch,
        });
        Ok(sign_lease(context, self.node_id, node_clock_ms))
    }

    /// Commits a lease renewal. Returns `false` if that failed and should be retried later.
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

/// Signs the licence limits for this node. `None` if the node is down or removed.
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
