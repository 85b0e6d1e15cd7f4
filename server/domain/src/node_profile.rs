//! The profile in which a node describes its binary and environment, in addition to its registration.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{MINUTE_MS, Millis};

/// The feature level from which node profiles are stored, so that a configuration version may require a capability that nodes
/// announce in their profile.
pub const PROFILE_LEVEL: u32 = 12;

/// Maximum number of ejected hosts in one node's profile.
pub const MAX_EJECTED_HOSTS: usize = 64;

/// A node's capabilities, overrides and ejected backend hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProfile {
    /// The [`NodeCapability::name`] of each capability. They are stored as text, because a newer node may announce names that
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

/// A node feature that a version may require, and that nodes of release 0.1 lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeCapability {
    /// The node reads syntax version 4, and translates documents for its KrakenD.
    Syntax4,
    /// The node renders a bundle's template with its own environment.
    Templates,
    /// The embedded gateway supports `backend/graphql`.
    GraphQl,
    /// The embedded gateway supports Martian's `header.Id`.
    MartianHeaderId,
    /// The embedded gateway supports wildcard routes and the catch-all.
    Wildcards,
    /// The embedded gateway relays WebSockets.
    WebSockets,
    /// The embedded gateway supports `modifier/response-headers`.
    ResponseHeaders,
    /// The embedded gateway supports `krakend-node/failover`.
    Failover,
    /// The node follows its fleet's API keys and revocations, and the embedded gateway supports `auth/api-keys`.
    ApiKeys,
    /// The embedded gateway supports the rate limits that a fleet shares, and tiers.
    SharedLimits,
    /// The embedded gateway supports `krakend-node/forward-auth`.
    ForwardAuth,
    /// The embedded gateway supports `krakend-node/auth`.
    AuthAlternatives,
    /// The embedded gateway supports `krakend-node/ip-filter`.
    IpFilter,
    /// The embedded gateway reads the sections of KrakenD Enterprise's plugin `ip-filter`.
    IpFilterPlugin,
    /// The embedded gateway supports `auth/basic`.
    BasicAuth,
    /// The embedded gateway gives backends an API key's name.
    KeyNames,
    /// The embedded gateway supports `access_log_format`.
    AccessLogFormats,
    /// The embedded gateway takes any number of parameters in a path.
    ManyParameters,
    /// The node sends a request through a document that is not published.
    Trials,
    /// The embedded gateway supports `krakend-node/balancing`.
    Balancing,
    /// The embedded gateway supports `krakend-node/concurrency`.
    ConcurrencyLimits,
    /// The embedded gateway supports `qos/circuit-breaker/http`.
    HttpBreaker,
    /// The embedded gateway supports `krakend-node/pass-through`.
    PassThrough,
}

impl NodeCapability {
    pub const ALL: [Self; 23] = [
        Self::Syntax4,
        Self::Templates,
        Self::GraphQl,
        Self::MartianHeaderId,
        Self::Wildcards,
        Self::WebSockets,
        Self::ResponseHeaders,
        Self::Failover,
        Self::ApiKeys,
        Self::SharedLimits,
        Self::ForwardAuth,
        Self::AuthAlternatives,
        Self::IpFilter,
        Self::IpFilterPlugin,
        Self::BasicAuth,
        Self::KeyNames,
        Self::AccessLogFormats,
        Self::ManyParameters,
        Self::Trials,
        Self::Balancing,
        Self::ConcurrencyLimits,
        Self::HttpBreaker,
        Self::PassThrough,
    ];

    /// The stable name in sessions and in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Syntax4 => "syntax-4",
            Self::Templates => "templates",
            Self::GraphQl => "graphql",
            Self::MartianHeaderId => "martian-header-id",
            Self::Wildcards => "wildcards",
            Self::WebSockets => "websockets",
            Self::ResponseHeaders => "response-headers",
            Self::Failover => "failover",
            Self::ApiKeys => "api-keys",
            Self::SharedLimits => "shared-limits",
            Self::ForwardAuth => "forward-auth",
            Self::AuthAlternatives => "auth-alternatives",
            Self::IpFilter => "ip-filter",
            Self::IpFilterPlugin => "ip-filter-plugin",
            Self::BasicAuth => "basic-auth",
            Self::KeyNames => "key-names",
            Self::AccessLogFormats => "access-log-formats",
            Self::ManyParameters => "many-parameters",
            Self::Trials => "trials",
            Self::Balancing => "balancing",
            Self::ConcurrencyLimits => "concurrency-limits",
            Self::HttpBreaker => "http-breaker",
            Self::PassThrough => "pass-through",
        }
    }

    /// Describes the feature in words that complete the sentence "the version uses …".
    pub fn description(self) -> &'static str {
        match self {
            Self::Syntax4 => "syntax version 4",
            Self::Templates => "a template that each node renders",
            Self::GraphQl => "backend/graphql",
            Self::MartianHeaderId => "Martian's header.Id",
            Self::Wildcards => "a wildcard route",
            Self::WebSockets => "WebSockets",
            Self::ResponseHeaders => "modifier/response-headers",
            Self::Failover => "krakend-node/failover",
            Self::ApiKeys => "auth/api-keys",
            Self::SharedLimits => "a shared or tiered rate limit",
            Self::ForwardAuth => "krakend-node/forward-auth",
            Self::AuthAlternatives => "krakend-node/auth",
            Self::IpFilter => "krakend-node/ip-filter",
            Self::IpFilterPlugin => "the plugin ip-filter",
            Self::BasicAuth => "auth/basic",
            Self::KeyNames => "propagate_name of auth/api-keys",
            Self::AccessLogFormats => "access_log_format",
            Self::ManyParameters => "a path with more than 25 parameters",
            Self::Trials => "a trial of a draft",
            Self::Balancing => "krakend-node/balancing",
            Self::ConcurrencyLimits => "krakend-node/concurrency",
            Self::HttpBreaker => "qos/circuit-breaker/http",
            Self::PassThrough => "krakend-node/pass-through",
        }
    }

    /// Whether KrakenD CE ignores the feature, and so leaves endpoints open or unlimited.
    pub fn is_ignored_by_community_edition(self) -> bool {
        matches!(self, Self::ApiKeys | Self::SharedLimits | Self::BasicAuth)
    }

    /// Whether every edition of KrakenD ignores the feature, and so leaves endpoints or backends
    /// unprotected, or lets clients claim an identity.
    pub fn is_ignored_by_krakend(self) -> bool {
        matches!(
            self,
            Self::ForwardAuth
                | Self::AuthAlternatives
                | Self::IpFilter
                | Self::KeyNames
                | Self::ConcurrencyLimits
        )
    }

    /// Whether a node of this release has the capability. The variants are in the order of their
    /// releases.
    pub fn is_in_release(self, version: &str) -> bool {
        !(version.starts_with("0.1.")
            || (version.starts_with("0.2.") && self > Self::SharedLimits)
            || (version.starts_with("0.3.") && self > Self::Trials))
    }

    /// Whether the capability matters only for the embedded gateway. A real KrakenD provides such a feature without the node's
    /// help.
    pub fn is_embedded_only(self) -> bool {
        !matches!(self, Self::Syntax4 | Self::Templates | Self::Trials)
    }
}
