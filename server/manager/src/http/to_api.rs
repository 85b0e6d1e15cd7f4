//! Converts records of the cluster state to API types.

use std::collections::BTreeMap;

use krakend_alerting::SILENCE_TIMEOUT_MS;
use krakend_api as api;
use krakend_domain::{
    ClusterEvent, ClusterState, EventKind, FileDrift, GatewayKind, Grant, Identity, LatencySketch,
    LicenseClaims, LicenseState, LicenseStatus, NodeRecord, NodeState, SampleSummary, TokenGrant,
    TokenOrigin, TokenRole, VersionRecord, VersionStatus,
};

use super::{
    ApiContext,
    auth::{
        caller::ApiCaller,
        permission::{Permission, grant_has},
    },
};
use crate::clock::rfc3339;

pub fn session(caller: &ApiCaller) -> api::Session {
    let highest = caller.grants.single_role();
    api::Session {
        name: caller.name.clone(),
        role: role(highest.role),
        expires_at: caller.expires_ms.map(rfc3339),
        grant: highest.grant.map(grant),
        fleets: highest.fleets.iter().map(ToString::to_string).collect(),
        isolated: !caller.sees(None),
        teams: highest.teams.names().map(Into::into).collect(),
        account: caller.details.identity.as_ref().and_then(account),
        sign_in_rules: match &caller.details.origin {
            TokenOrigin::SignIn { rules } => rules.iter().cloned().collect(),
            TokenOrigin::Static | TokenOrigin::Login { .. } => Vec::new(),
        },
        grants: caller.grants.iter().map(scoped_grant).collect(),
        permissions: permissions(caller),
    }
}

pub fn account(identity: &Identity) -> Option<String> {
    match identity {
        Identity::Account { issuer, subject } => Some(format!("{issuer} {subject}")),
        Identity::Token { .. } => None,
    }
}

pub fn scoped_grant(grant: &Grant) -> api::ScopedGrant {
    api::ScopedGrant {
        kind: grant.kind.name().into(),
        team: grant.team.clone(),
        fleets: grant.fleets.iter().map(ToString::to_string).collect(),
    }
}

fn permissions(caller: &ApiCaller) -> Vec<api::HeldPermission> {
    let mut all = Vec::new();
    for permission in Permission::ALL {
        for grant in caller
            .grants
            .iter()
            .filter(|grant| grant_has(grant, permission))
        {
            let api::ScopedGrant { team, fleets, .. } = scoped_grant(grant);
            let mut held = api::HeldPermission {
                permission: permission.name().into(),
                team,
                fleets,
            };
            if permission == Permission::Read {
                held.team = None;
            }
            if !all.contains(&held) {
                all.push(held);
            }
        }
    }
    all
}

pub fn grant(grant: TokenGrant) -> api::Grant {
    match grant {
        TokenGrant::Check => api::Grant::Check,
        TokenGrant::Publish => api::Grant::Publish,
    }
}

pub fn gateway_from_api(kind: api::GatewayKind) -> GatewayKind {
    match kind {
        api::GatewayKind::Krakend => GatewayKind::Krakend,
        api::GatewayKind::Embedded => GatewayKind::Embedded,
    }
}

pub fn role(role: TokenRole) -> api::Role {
    match role {
        TokenRole::Viewer => api::Role::Viewer,
        TokenRole::Operator => api::Role::Operator,
        TokenRole::Admin => api::Role::Admin,
    }
}

/// Converts nodes, in their order.
pub fn nodes<'a>(
    api: &ApiContext,
    state: &ClusterState,
    records: impl IntoIterator<Item = &'a NodeRecord>,
) -> Vec<api::Node> {
    let rules = api.settings.contact_loss();
    let now = crate::clock::group_time_ms(state);
    let mut cut_off_by_fleet = BTreeMap::new();
    let converted = records.into_iter().map(|record| {
        let cut_off = cut_off_by_fleet
            .entry(&record.fleet)
            .or_insert_with(|| rules.cut_off_nodes(state, &record.fleet, now));
        api::Node {
            cut_off_until: cut_off.get(&record.id).copied().map(rfc3339),
            ..node(api, state, record)
        }
    });
    converted.collect()
}

fn node(api: &ApiContext, state: &ClusterState, node: &NodeRecord) -> api::Node {
    let desired = Some(state.order(node).version).filter(|it| *it > 0);
    let recent = state.recent_samples(node.id);
    let is_current = node.state == NodeState::Active
        && (node.reported_until_ms)
            .is_none_or(|it| crate::clock::group_time_ms(state) < it + SILENCE_TIMEOUT_MS);
    let last = recent
        .and_then(|recent| recent.back())
        .filter(|_| is_current);
    let applied = node.applied.as_ref();
    let duplicate = crate::alarm_rules::duplicate_ids::find(&api.alarms, node.id);
    // Unlike the time of the last message, this is absent for a silent node whose connection is still open.
    let session = api.nodes.sessions.info(node.id);
    let contact_age_ms = api.nodes.sessions.last_message_age_ms(node.id);
    let last_contact_ms = contact_age_ms.map(|ago| crate::clock::now_ms().saturating_sub(ago));
    api::Node {
        id: node.id.to_string(),
        name: node.name.clone(),
        fleet: node.fleet.to_string(),
        state: node_state(node.state),
        state_since: rfc3339(node.state_since_ms),
        removal_reason: removal_reason(state, node),
        down_at: (node.state == NodeState::Unreachable)
            .then(|| rfc3339(node.state_since_ms + api.settings.grace_ms)),
        gateway_address: node.gateway_address.clone(),
        gossip_address: if node.gossips() {
            node.gossip_address.clone()
        } else {
            String::new()
        },
        gateway: gateway(node.gateway),
        gateway_version: node.gateway_version.clone(),
        version: node.version.clone(),
        joined_at: rfc3339(node.joined_ms),
        labels: state.labels(node.id).cloned().unwrap_or_default(),
        capabilities: state
            .node_profile(node.id)
            .map(|profile| Vec::from_iter(profile.capabilities.clone()))
            .unwrap_or_default(),
        ephemeral: state.is_ephemeral(node.id),
        overrides: state
            .node_profile(node.id)
            .map(|it| it.overrides.clone())
            .unwrap_or_default(),
        ejected_hosts: crate::alarm_rules::ejected_hosts::for_node(state, node),
        desired_version: desired,
        applied_version: applied.map(|applied| applied.number),
        applied_digest: applied.map(|applied| applied.digest.to_string()),
        applied_generation: applied.map(|applied| applied.generation),
        applied_at: applied.map(|applied| rfc3339(applied.at_ms)),
        refusal: desired
            .and_then(|number| node.refusal_of(number))
            .map(|refusal| refusal.text.clone()),
        ready: session.map(|info| info.ready),
        holds_seat: node
            .seat
            .is_taken(state.decision_time(crate::clock::group_time_ms(state))),
        gossip_blocked_since: state
            .gossip_blockage(node.id)
            .map(|note| rfc3339(note.gossip_blocked_since_ms)),
        lease_expires_at: (node.lease_until_ms > 0).then(|| rfc3339(node.lease_until_ms)),
        free_version_since: state
            .free_version_since(node, crate::clock::group_time_ms(state))
            .map(rfc3339),
        requests_per_s: last.map(|last| rate(last.requests, last)),
        errors_per_s: last.map(|last| rate(last.errors, last)),
        latency_p99_ms: last.and_then(|last| last.latency.decode().quantile(0.99)),
        recent_requests_per_s: recent.map_or_else(Vec::new, |recent| sparkline(recent.iter())),
        memory_bytes: last.map(|last| last.memory_bytes),
        cpu_percent: last.map(|last| 100.0 * last.cpu_ms as f64 / duration_ms(last)),
        connections: last.map(|last| last.connections),
        draining_since: state
            .draining(node.id)
            .map(|draining| rfc3339(draining.since_ms)),
        drift: state.drift(node.id).map(drift),
        duplicate_since: duplicate
            .as_ref()
            .map(|it| rfc3339(crate::clock::now_ms().saturating_sub(it.age_ms))),
        duplicate_addresses: duplicate.map_or_else(Vec::new, |it| it.addresses.into()),
        moved: state.address_change(node.id).map(|it| api::NodeMove {
            at: rfc3339(it.at_ms),
            gateway_address: it.gateway_address.clone(),
            gossip_address: it.gossip_address.clone(),
            returns: it.return_count,
        }),
        session_manager: session.map(|_| api.settings.name.clone()),
        heard_at: last_contact_ms.map(rfc3339),
        relayed_by: state
            .node_conditions(node.id)
            .and_then(|conditions| conditions.relayed_by.clone()),
        conditions: crate::alarm_rules::node_conditions::for_node(state, node),
        cut_off_until: None,
        gossip: None,
    }
}

pub fn gateway(kind: GatewayKind) -> api::GatewayKind {
    match kind {
        GatewayKind::Krakend => api::GatewayKind::Krakend,
        GatewayKind::Embedded => api::GatewayKind::Embedded,
    }
}

/// Why a node was removed. The reason is not retained for a node that never reported statistics.
pub fn removal_reason(state: &ClusterState, node: &NodeRecord) -> Option<String> {
    let former = state.former_node(node.id);
    let former = former.filter(|it| node.state == NodeState::Removed && !it.reason.is_empty());
    former.map(|it| it.reason.clone())
}

fn drift(drift: &FileDrift) -> api::Drift {
    api::Drift {
        found_at: rfc3339(drift.found_ms),
        file: drift.file.clone(),
        expected_digest: drift.expected.to_string(),
        found_digest: drift.found.map(|it| it.to_string()).unwrap_or_default(),
        reason: drift.reason.clone(),
    }
}

fn duration_ms(sample: &SampleSummary) -> f64 {
    sample.end_ms.saturating_sub(sample.start_ms).max(1) as f64
}

fn rate(count: u64, sample: &SampleSummary) -> f64 {
    count as f64 * 1000.0 / duration_ms(sample)
}

/// Request rates, oldest first, with `None` where samples are missing.
fn sparkline<'a>(recent: impl Iterator<Item = &'a SampleSummary>) -> Vec<Option<f64>> {
    let mut rates = Vec::new();
    let mut end = None;
    for sample in recent {
        let has_gap = end.is_some_and(|end| sample.start_ms > end + duration_ms(sample) as u64 / 2);
        if has_gap {
            rates.push(None);
        }
        rates.push(Some(rate(sample.requests, sample)));
        end = Some(sample.end_ms);
    }
    rates
}

pub fn node_state(state: NodeState) -> api::NodeState {
    match state {
        NodeState::Active => api::NodeState::Active,
        NodeState::Unreachable => api::NodeState::Unreachable,
        NodeState::Down => api::NodeState::Down,
        NodeState::Removed => api::NodeState::Removed,
    }
}

pub fn latency(sketch: &LatencySketch) -> api::Latency {
    api::Latency {
        p50_ms: sketch.quantile(0.5),
        p90_ms: sketch.quantile(0.9),
        p99_ms: sketch.quantile(0.99),
        p999_ms: sketch.quantile(0.999),
    }
}

pub fn version(state: &ClusterState, version: &VersionRecord) -> api::VersionSummary {
    let rollout = state.rollout_of(&version.fleet, version.number);
    api::VersionSummary {
        number: version.number,
        digest: version.digest.to_string(),
        parent: version.parent.map(|parent| parent.to_string()),
        author: version.author.clone(),
        message: version.message.clone(),
        published_at: rfc3339(version.published_ms),
        size_bytes: version.size_bytes,
        pruned: !version.has_document(),
        rollout_phase: rollout.map(|it| super::handlers::staged::rollout_view::phase(state, it)),
        status: Some(match state.listed_status(version) {
            VersionStatus::Staged => api::VersionStatus::Staged,
            VersionStatus::Ordered => api::VersionStatus::Ordered,
            VersionStatus::Served => api::VersionStatus::Served,
            VersionStatus::Refused => api::VersionStatus::Refused,
            VersionStatus::RolledBack => api::VersionStatus::RolledBack,
        }),
        is_rollback: state.is_rollback(&version.fleet, version.number),
        from_pipeline: state.is_from_pipeline(&version.fleet, version.number),
        teams: state.teams_of_version(&version.fleet, version.number),
        replaces: Some(state.replaced_version(&version.fleet, version.number)).filter(|it| *it > 0),
    }
}

pub fn license(state: &ClusterState, now_ms: u64) -> api::License {
    let claims = state.license().map(|license| &license.claims);
    // While a clock jump awaits confirmation, the licence is evaluated at the time before the jump.
    let base = license_from_claims(
        claims,
        state.seats_used(now_ms),
        state.decision_time(now_ms),
    );
    let record = state.license();
    api::License {
        group: record.and_then(|record| crate::license::named_group(&record.token)),
        checks: crate::licensing::checks(state),
        installed_by: record.map(|record| record.installed_by.clone()),
        installed_at: record.map(|record| rfc3339(record.installed_ms)),
        ..base
    }
}

/// The status of a licence with these claims at `now_ms`.
pub fn license_from_claims(
    claims: Option<&LicenseClaims>,
    seats_used: u32,
    now_ms: u64,
) -> api::License {
    let status = LicenseStatus::at(claims, now_ms);
    api::License {
        state: match status.state {
            LicenseState::Valid => api::LicenseState::Valid,
            LicenseState::Expiring => api::LicenseState::Expiring,
            LicenseState::Grace => api::LicenseState::Grace,
            LicenseState::Free => api::LicenseState::Free,
        },
        subscriber: claims.map(|claims| claims.subscriber.clone()),
        over_by: seats_used.saturating_sub(status.limits.max_nodes),
        level: status.limits.level,
        max_nodes: status.limits.max_nodes,
        seats_used,
        features: status.limits.features,
        not_before: claims.map(|claims| rfc3339(claims.not_before_ms)),
        expires_at: claims.map(|claims| rfc3339(claims.expires_ms)),
        grace_ends_at: status.grace_ends_ms.map(rfc3339),
        days_left: status.days_left,
        free_max_nodes: krakend_domain::FREE_MAX_NODES,
        group: None,
        notice_days: status.notice_days,
        checks: Vec::new(),
        installed_by: None,
        installed_at: None,
        signed_with: None,
    }
}

pub fn event(event: &ClusterEvent) -> api::Event {
    api::Event {
        index: event.index,
        position: event.position,
        time: rfc3339(event.time_ms),
        kind: event_kind(event.kind),
        fleet: event.fleet.as_ref().map(ToString::to_string),
        subject_id: event.subject_id.map(|id| id.to_string()),
        subject_name: event.subject_name.clone(),
        version: event.config_version(),
        term: event.term(),
        message: event.message.clone(),
    }
}

fn event_kind(kind: EventKind) -> api::EventKind {
    match kind {
        EventKind::GroupFormed => api::EventKind::GroupFormed,
        EventKind::ManagerJoined => api::EventKind::ManagerJoined,
        EventKind::LeaderElected => api::EventKind::LeaderElected,
        EventKind::NodeJoined => api::EventKind::NodeJoined,
        EventKind::NodeActive => api::EventKind::NodeActive,
        EventKind::NodeUnreachable => api::EventKind::NodeUnreachable,
        EventKind::NodeDown => api::EventKind::NodeDown,
        EventKind::NodeRemoved => api::EventKind::NodeRemoved,
        EventKind::VersionPublished => api::EventKind::VersionPublished,
        EventKind::VersionApplied => api::EventKind::VersionApplied,
        EventKind::VersionRefused => api::EventKind::VersionRefused,
        EventKind::LicenseInstalled => api::EventKind::LicenseInstalled,
        EventKind::LicenseRemoved => api::EventKind::LicenseRemoved,
        EventKind::LicenseStateChanged => api::EventKind::LicenseStateChanged,
        EventKind::TokenCreated => api::EventKind::TokenCreated,
        EventKind::TokenRevoked => api::EventKind::TokenRevoked,
        EventKind::FleetCreated => api::EventKind::FleetCreated,
        EventKind::ManagerPromoted => api::EventKind::ManagerPromoted,
        EventKind::ManagerRemoved => api::EventKind::ManagerRemoved,
        EventKind::ManagerMoved => api::EventKind::ManagerMoved,
        EventKind::LeadershipTransferred => api::EventKind::LeadershipTransferred,
        EventKind::GroupRestored => api::EventKind::GroupRestored,
        EventKind::GroupRecovered => api::EventKind::GroupRecovered,
        EventKind::BackupFailed => api::EventKind::BackupFailed,
        EventKind::BackupSaved => api::EventKind::BackupSaved,
        EventKind::ClockHeld => api::EventKind::ClockHeld,
        EventKind::ClockConfirmed => api::EventKind::ClockConfirmed,
        EventKind::ClockReset => api::EventKind::ClockReset,
        EventKind::ClockOff => api::EventKind::ClockOff,
        EventKind::ClockRight => api::EventKind::ClockRight,
        EventKind::FeatureLevelRaised => api::EventKind::FeatureLevelRaised,
        EventKind::SecretRotated => api::EventKind::SecretRotated,
        EventKind::LicenseNotice => api::EventKind::LicenseNotice,
        EventKind::LicenseUnverified => api::EventKind::LicenseUnverified,
        EventKind::LicenseVerified => api::EventKind::LicenseVerified,
        EventKind::GossipBlocked => api::EventKind::GossipBlocked,
        EventKind::GossipOpen => api::EventKind::GossipOpen,
        EventKind::GossipKeysChanged => api::EventKind::GossipKeysChanged,
        EventKind::NodeDrained => api::EventKind::NodeDrained,
        EventKind::NodeUndrained => api::EventKind::NodeUndrained,
        EventKind::GatewayRestarted => api::EventKind::GatewayRestarted,
        EventKind::GatewayRestartFailed => api::EventKind::GatewayRestartFailed,
        EventKind::DriftFound => api::EventKind::DriftFound,
        EventKind::DriftGone => api::EventKind::DriftGone,
        EventKind::NodeLeaseEnded => api::EventKind::NodeLeaseEnded,
        EventKind::NodeMoved => api::EventKind::NodeMoved,
        EventKind::VersionsPruned => api::EventKind::VersionsPruned,
        EventKind::FleetRemoved => api::EventKind::FleetRemoved,
        EventKind::AlarmRaised => api::EventKind::AlarmRaised,
        EventKind::AlarmCleared => api::EventKind::AlarmCleared,
        EventKind::ManagerUnreachable => api::EventKind::ManagerUnreachable,
        EventKind::ManagerReachable => api::EventKind::ManagerReachable,
        EventKind::RolloutStarted => api::EventKind::RolloutStarted,
        EventKind::RolloutAdvanced => api::EventKind::RolloutAdvanced,
        EventKind::RolloutPaused => api::EventKind::RolloutPaused,
        EventKind::RolloutResumed => api::EventKind::RolloutResumed,
        EventKind::RolloutHalted => api::EventKind::RolloutHalted,
        EventKind::RolloutRolledBack => api::EventKind::RolloutRolledBack,
        EventKind::RolloutCompleted => api::EventKind::RolloutCompleted,
        EventKind::PolicyChanged => api::EventKind::PolicyChanged,
        EventKind::FleetFrozen => api::EventKind::FleetFrozen,
        EventKind::FleetUnfrozen => api::EventKind::FleetUnfrozen,
        EventKind::AccessRevoked => api::EventKind::AccessRevoked,
        EventKind::EnrollmentRefused => api::EventKind::EnrollmentRefused,
        EventKind::TeamChanged => api::EventKind::TeamChanged,
        EventKind::ResourceChanged => api::EventKind::ResourceChanged,
        EventKind::ChangeAdvanced => api::EventKind::ChangeAdvanced,
        EventKind::TeamPublicationAdvanced => api::EventKind::TeamPublicationAdvanced,
        EventKind::TeamPublicationFailed => api::EventKind::TeamPublicationFailed,
        EventKind::TeamPublicationReverted => api::EventKind::TeamPublicationReverted,
    }
}
