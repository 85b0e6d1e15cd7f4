//! Obtains the node's identity, and a new one when the managers no longer accept it.

use krakend_gossip::ClusterHint;

use super::connector::{LeaderConnector, NodePhase};
use crate::cluster::{ManagerSelector, RetryBackoff, dial_first};
use crate::enroll::enroll;
use crate::join_token;
use crate::status::ConnectionStatus as SessionStatus;
use crate::store::{NodeEnrollment, REENROLL_ADVICE};
use crate::trust::{CertificateRenewalError, renew};

impl LeaderConnector {
    /// Returns the node's enrolment, enrolling first if necessary. Returns `None` if the node stops before that.
    pub(super) async fn enrollment(&self) -> Option<NodeEnrollment> {
        let mut backoff = RetryBackoff::new(self.settings.retry_max);
        let mut selector = ManagerSelector::new(&self.settings.seeds, &[]);
        loop {
            match self.store.identity() {
                Ok(identity) => {
                    if let Some(enrollment) = identity.enrolled {
                        self.accept_identity(&enrollment);
                        return Some(enrollment);
                    }
                }
                Err(error) => self.warn_throttled(error.to_string()),
            }
            if *self.phase.borrow() != NodePhase::Running {
                return None;
            }
            self.status
                .update(|status| status.connection = SessionStatus::Enrolling);
            match self.try_to_enroll(&mut selector).await {
                Ok(enrollment) => tracing::info!(
                    "enrolled as {} in fleet {}",
                    enrollment.node_id.to_prefixed_string(),
                    enrollment.fleet
                ),
                Err(reason) => {
                    self.warn_throttled(reason);
                    self.delay(backoff.next_delay(rand::random())).await;
                }
            }
        }
    }

    async fn try_to_enroll(
        &self,
        selector: &mut ManagerSelector,
    ) -> Result<NodeEnrollment, String> {
        let token = join_token::find(&self.settings).map_err(|error| error.to_string())?;
        selector.update_managers(token.managers());
        let plan = selector
            .next(&ClusterHint::default())
            .ok_or("no manager is known: set `seed`")?;
        let dialed = dial_first(&self.settings.dialer, &plan.first, &plan.others).await;
        let address = dialed.map_err(|error| error.to_string())?.address;
        // If this attempt fails, the next one begins with another address.
        selector.on_failure(&address);
        let previous_id = self.store.recovered_node_id();
        let enrolling = enroll(
            &self.settings.dialer,
            &self.store,
            &token,
            &address,
            previous_id,
        );
        enrolling.await.map_err(|error| error.to_string())
    }

    /// Tries to enrol again under the same node id, which can succeed once a new join token is provided.
    pub(super) async fn reenroll(&self, enrollment: &NodeEnrollment, address: &str) {
        let Ok(token) = join_token::find(&self.settings) else {
            return;
        };
        let enrolling = enroll(
            &self.settings.dialer,
            &self.store,
            &token,
            address,
            Some(enrollment.node_id),
        );
        match enrolling.await {
            Ok(enrollment) => {
                tracing::info!(
                    "enrolled again as {}",
                    enrollment.node_id.to_prefixed_string()
                );
                self.accept_identity(&enrollment);
            }
            Err(error) => tracing::debug!("not enrolled again: {error}"),
        }
    }

    /// Handles another running node with the same id. If this data directory is known to be the copy, the machine enrols as a new
    /// node with a join token. Otherwise it keeps its identity, and the leader keeps rejecting it.
    pub(super) async fn enroll_as_new_node(&self, enrollment: &NodeEnrollment, address: &str) {
        // Two gossip members with the same id would keep evicting each other.
        self.lease
            .discard("another machine runs with this node's id");
        if !self.store.is_copy() {
            self.warn_throttled(format!(
                "another machine runs with this node's id. If this data directory was copied, {REENROLL_ADVICE}"
            ));
            return;
        }
        let token = match join_token::find(&self.settings) {
            Ok(token) => token,
            Err(error) => {
                self.warn_throttled(format!(
                    "this data directory was copied from the machine of {}, which runs; to become a node of its own \
                     this machine needs a join token: {error}",
                    enrollment.node_id.to_prefixed_string()
                ));
                return;
            }
        };
        match enroll(&self.settings.dialer, &self.store, &token, address, None).await {
            Ok(fresh) => {
                tracing::warn!(
                    "this data directory was copied from the machine of {}, which runs: this one is {} from now on",
                    enrollment.node_id.to_prefixed_string(),
                    fresh.node_id.to_prefixed_string()
                );
                self.store.clear_copied_flag();
                self.accept_identity(&fresh);
            }
            Err(error) => {
                self.warn_throttled(format!("not enrolled as a node of its own: {error}"))
            }
        }
    }

    /// Renews an expired certificate, which managers accept for this purpose only.
    pub(super) async fn renew_expired_certificate(
        &self,
        enrollment: &NodeEnrollment,
        address: &str,
    ) {
        let connection = match self.connect(enrollment, address).await {
            Ok(connection) => connection,
            Err(_) => return,
        };
        match renew(&self.store, connection.client).await {
            Ok(_) => tracing::info!("renewed the expired certificate"),
            Err(CertificateRenewalError::Rejected(reason)) => {
                self.warn_throttled(reason);
                self.reenroll(enrollment, address).await;
            }
            Err(error) => self.warn_throttled(error.to_string()),
        }
    }

    fn accept_identity(&self, enrollment: &NodeEnrollment) {
        self.lease.new_enrollment(enrollment);
        self.status.new_enrollment(enrollment);
    }
}
