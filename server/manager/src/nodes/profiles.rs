//! Records what a node announces about itself.

use std::{collections::BTreeSet, time::Duration};

use krakend_domain::{
    CertificateValidity, Command, EjectedHost, LimiterStatus, MAX_EJECTED_HOSTS, NodeId,
    NodeProfile,
};
use krakend_gateway::StaleName;
use krakend_proto::node::{self as wire, Heartbeat, Hello};

use super::{NodeServiceContext, session::sanitize};
use crate::propose::propose;

/// Maximum number of capabilities in a profile, and also of overrides.
const MAX_ENTRIES: usize = 64;
const MAX_NAME_CHARS: usize = 100;
const MAX_VALUE_CHARS: usize = 255;

pub fn from_hello(hello: &Hello) -> NodeProfile {
    let capabilities = hello.capabilities.iter().take(MAX_ENTRIES);
    let overrides = hello.overrides.iter();
    let overrides = overrides.map(|(name, value)| {
        (
            sanitize(name, MAX_NAME_CHARS),
            sanitize(value, MAX_VALUE_CHARS),
        )
    });
    // Sort before truncating, so that the same node always gives the same profile.
    let overrides: BTreeSet<_> = overrides.collect();
    NodeProfile {
        ephemeral: hello.ephemeral,
        ejected_hosts: Vec::new(),
        gateway_certificate: None,
        limiter_port: hello.limiter_port.try_into().unwrap_or(0),
        limiter_status: limiter_status(hello.limiter_status()),
        capabilities: capabilities
            .map(|it| sanitize(it, MAX_NAME_CHARS))
            .collect(),
        overrides: overrides.into_iter().take(MAX_ENTRIES).collect(),
    }
}

fn limiter_status(status: wire::LimiterStatus) -> LimiterStatus {
    match status {
        wire::LimiterStatus::Unused => LimiterStatus::Unused,
        wire::LimiterStatus::Connected => LimiterStatus::Connected,
        wire::LimiterStatus::CutOff => LimiterStatus::CutOff,
    }
}

pub fn update(profile: &mut NodeProfile, heartbeat: &Heartbeat) {
    let hosts = heartbeat.ejected_hosts.iter().take(MAX_EJECTED_HOSTS);
    let hosts = hosts.map(|it| EjectedHost {
        host: sanitize(&it.host, MAX_VALUE_CHARS),
        reason: sanitize(&it.reason, MAX_VALUE_CHARS),
        since_ms: it.since_ms,
    });
    profile.ejected_hosts = hosts.collect();
    profile.limiter_status = limiter_status(heartbeat.limiter_status());
    profile.gateway_certificate = heartbeat.gateway_certificate.map(|it| CertificateValidity {
        not_before_ms: it.not_before_ms,
        not_after_ms: it.not_after_ms,
    });
}

/// These stay in the leader's memory, because every heartbeat repeats them.
pub fn stale_names(heartbeat: &Heartbeat) -> Vec<StaleName> {
    let reported = heartbeat.stale_names.iter().take(MAX_ENTRIES);
    let names = reported.map(|stale| StaleName {
        name: sanitize(&stale.name, MAX_VALUE_CHARS),
        age: Duration::from_millis(stale.age_ms),
    });
    names.collect()
}

pub fn accept_error(heartbeat: &Heartbeat) -> Option<String> {
    if heartbeat.accept_error.is_empty() {
        return None;
    }
    Some(sanitize(&heartbeat.accept_error, MAX_VALUE_CHARS))
}

/// How far the node's clock is ahead of this manager's. A node of release 0.4 does not report it.
pub fn clock_offset_ms(heartbeat: &Heartbeat) -> i64 {
    if heartbeat.wall_ms == 0 {
        return 0;
    }
    let offset_ms = heartbeat
        .wall_ms
        .checked_signed_diff(crate::clock::now_ms());
    offset_ms.unwrap_or(i64::MAX)
}

/// Proposes the profile unless it is stored.
pub async fn record(context: &NodeServiceContext, node_id: NodeId, profile: &NodeProfile) {
    let is_due = context.group.inspect(|state| {
        let stored = state.node_profile(node_id);
        stored.map_or(*profile != NodeProfile::default(), |it| it != profile)
    });
    if !is_due {
        return;
    }
    let profile = profile.clone();
    if let Err(error) = propose(&context.group, Command::SetNodeProfile { node_id, profile }).await
    {
        tracing::debug!("a node's profile was not written: {error}");
    }
}
