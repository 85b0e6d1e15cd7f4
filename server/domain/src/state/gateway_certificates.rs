//! The certificates on the nodes' public ports, and the periods in which one of them was not valid.

use std::ops::Range;

use super::ClusterState;
use crate::incident::GATEWAY_CERTIFICATE_KIND;
use crate::{CertificateValidity, FleetName, Incident, IncidentSeverity, Millis, NodeId};

impl ClusterState {
    /// Of the certificates on the node's public port, the one that expires first.
    pub fn gateway_certificate(&self, node: NodeId) -> Option<CertificateValidity> {
        self.node_profile(node)?.gateway_certificate
    }

    pub(crate) fn has_invalid_certificate(&self, node: NodeId, now: Millis) -> bool {
        (self.gateway_certificate(node)).is_some_and(|it| !it.is_valid_at(now))
    }

    /// The incidents about an invalid certificate that were open during the period.
    pub fn certificate_outages<'s>(
        &'s self,
        fleet: &'s FleetName,
        period: Range<Millis>,
    ) -> impl Iterator<Item = &'s Incident> {
        self.incidents().map(AsRef::as_ref).filter(move |it| {
            it.severity == IncidentSeverity::Critical
                && it.key.kind == GATEWAY_CERTIFICATE_KIND
                && it.key.fleet.as_ref() == Some(fleet)
                && it.opened_ms < period.end
                && it.overlaps(&period)
        })
    }
}
