//! The profile in which a node describes its binary and environment, in addition to its registration.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{MINUTE_MS, Millis};

/// Maximum number of ejected hosts in one node's profile.
pub const MAX_EJECTED_HOSTS: usize = 64;

/// A node's capabilities, overrides and ejected backend hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProfile {
    /// The name of each capability. They are stored as text, because a newer node may announce names that
    /// this binary does not know.
    pub capabilities: BTreeSet<String>,
    /// The `KRAKEND_*` variables that override root keys of every version on this node, and `FC_ENABLE` if it is set.
    pub overrides: BTreeMap<String, String>,
    /// Whether the node never returns once it has stopped, as is the case for a Kubernetes pod.
    pub ephemeral: bool,
    pub ejected_hosts: Vec<EjectedHost>,
    /// The UDP port of the node's rate limiter, on its gossip address. It is 0 if the node has none.
    pub limiter_port: u16,
    pub limiter_status: LimiterStatus,
    /// Of the certificates on the node's public port, the one that expires first.
    pub gateway_certificate: Option<CertificateValidity>,
}

/// The period in which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateValidity {
    pub not_before_ms: Millis,
    pub not_after_ms: Millis,
}

impl CertificateValidity {
    const MAX_WARNING_PERIOD_MS: u64 = 14 * 24 * 60 * MINUTE_MS;
    /// Renewal is overdue in the last sixth of a certificate's life, because certbot and cert-manager renew in the last third.
    const LIFETIME_DIVISOR: u64 = 6;
    /// An issuer's clock may be ahead of the manager's.
    const CLOCK_MARGIN_MS: u64 = 5_000;

    pub fn is_valid_at(&self, time_ms: Millis) -> bool {
        (self.not_before_ms.saturating_sub(Self::CLOCK_MARGIN_MS)..=self.not_after_ms)
            .contains(&time_ms)
    }

    /// When the certificate's renewal becomes overdue.
    pub fn overdue_from_ms(&self) -> Millis {
        let lifetime_ms = self.not_after_ms.saturating_sub(self.not_before_ms);
        self.not_after_ms - (lifetime_ms / Self::LIFETIME_DIVISOR).min(Self::MAX_WARNING_PERIOD_MS)
    }
}

/// Whether a node shares its rate limits with its fleet. Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LimiterStatus {
    /// The node's configuration has no shared limit.
    #[default]
    Unused,
    Connected,
    /// The node's limiter does not reach all nodes that the leader does.
    CutOff,
}

/// A backend host that a node sends no requests to, because it fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EjectedHost {
    pub host: String,
    pub reason: String,
    /// The time of the ejection, by the node's clock.
    pub since_ms: Millis,
}

/// A feature of nodes that a version may require, and that the previous release lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeCapability {
    /// The stable name in sessions and in the API.
    pub name: &'static str,
    /// The namespace with which a document uses it.
    pub namespace: &'static str,
}

impl NodeCapability {
    pub const ALL: &[Self] = &[];

    /// The managers and command lines of 0.4.0 require these names of a node.
    const ANNOUNCED_FOR_PREVIOUS_RELEASE: &str = "syntax-4 templates graphql martian-header-id \
        wildcards websockets response-headers failover api-keys shared-limits forward-auth \
        auth-alternatives ip-filter ip-filter-plugin basic-auth key-names access-log-formats \
        many-parameters trials balancing concurrency-limits http-breaker pass-through";

    /// The names that a node of this release announces.
    pub fn announced() -> impl Iterator<Item = String> {
        let own = Self::ALL.iter().map(|capability| capability.name);
        let earlier = Self::ANNOUNCED_FOR_PREVIOUS_RELEASE.split(' ');
        earlier.chain(own).map(String::from)
    }
}
