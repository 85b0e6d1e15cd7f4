//! Selects the notifications that a destination still has to receive.
//!
//! There is no queue. Each incident records the state that each destination has received, and the
//! first incident of a group that of the group. The leader sends the difference to the current
//! state. So a failover loses nothing, and at worst repeats the notification that was in flight.

use std::sync::Arc;

use krakend_domain::{
    ClusterState, DeliveredState, Destination, DestinationRouting, HOUR_MS, Incident,
    IncidentSeverity, IncidentStatus, IncidentSubject, MINUTE_MS, Millis,
};

use crate::IncidentGroup;
use crate::labels::{labels_by_host, matches_incident};

/// Notifications about an incident are given up this long after its end.
const MAX_DELIVERY_DELAY_MS: u64 = 24 * HOUR_MS;
/// A group's incidents are stored one by one.
const GROUP_WAIT_MS: u64 = 3_000;
/// Statistics show the end of maintenance this much later, which must not page.
const SILENCE_GRACE_MS: u64 = 2 * MINUTE_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NotificationEvent {
    Opened,
    Escalated,
    Acknowledged,
    Resolved,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingNotification {
    /// The incident that records the delivery, and whose identity the notification has.
    pub carrier: Arc<Incident>,
    /// The incidents that the notification is about.
    pub group: IncidentGroup,
    pub is_grouped: bool,
    pub event: NotificationEvent,
}

pub struct ActiveSilence<'s> {
    /// `None` for the silence of one incident.
    pub id: Option<u64>,
    pub by: &'s str,
    pub until_ms: Millis,
}

impl NotificationEvent {
    pub fn name(self) -> &'static str {
        match self {
            Self::Opened => "opened",
            Self::Escalated => "escalated",
            Self::Acknowledged => "acknowledged",
            Self::Resolved => "resolved",
        }
    }
}

impl PendingNotification {
    pub fn single(incident: Arc<Incident>, event: NotificationEvent) -> Self {
        Self {
            group: IncidentGroup::single(incident.clone()),
            carrier: incident,
            is_grouped: false,
            event,
        }
    }

    /// The state that the destination knows once it has accepted this notification.
    pub fn delivered_state(&self) -> DeliveredState {
        match self.event {
            NotificationEvent::Resolved => DeliveredState::Resolved,
            event => DeliveredState::Open {
                severity: self.group.lead().severity,
                is_acknowledged: event == NotificationEvent::Acknowledged,
            },
        }
    }
}

/// The longest silence that covers an incident now, or that did when its problem ended.
pub fn silence_of<'s>(
    state: &'s ClusterState,
    incident: &Incident,
    now: Millis,
) -> Option<ActiveSilence<'s>> {
    let is_over = incident.recovered_ms().is_some();
    let grace_ms = if is_over { SILENCE_GRACE_MS } else { 0 };
    let of_key = state.silence(incident, now).map(|silence| ActiveSilence {
        id: None,
        by: &silence.by,
        until_ms: silence.until_ms,
    });
    let of_labels = label_silence_of(state, incident, now, grace_ms);
    of_labels
        .into_iter()
        .chain(of_key)
        .max_by_key(|silence| silence.until_ms)
}

/// A silence covers the incidents that began under it for `grace_ms` after its end.
fn label_silence_of<'s>(
    state: &'s ClusterState,
    incident: &Incident,
    now: Millis,
    grace_ms: u64,
) -> Option<ActiveSilence<'s>> {
    let time_ms = incident.recovered_ms().unwrap_or(now);
    let current: Vec<_> = state
        .label_silences()
        .filter(|(_, silence)| {
            let grace_ms = if incident.started_ms < silence.ends_ms {
                grace_ms
            } else {
                0
            };
            (silence.starts_ms..silence.ends_ms + grace_ms).contains(&time_ms)
        })
        .collect();
    if current.is_empty() {
        return None;
    }
    // A replica that is not silenced is another cause.
    let mut covering = Vec::new();
    for labels in labels_by_host(state, incident) {
        let matching = current
            .iter()
            .filter(|(_, silence)| silence.matchers.matches(&labels));
        covering.push(matching.max_by_key(|(_, silence)| silence.ends_ms)?);
    }
    let (id, last) = covering
        .into_iter()
        .min_by_key(|(_, silence)| silence.ends_ms)?;
    Some(ActiveSilence {
        id: Some(**id),
        by: &last.by,
        until_ms: last.ends_ms,
    })
}

pub(crate) fn is_silenced(state: &ClusterState, incident: &Incident, now: Millis) -> bool {
    matches!(
        incident.status,
        IncidentStatus::Ended {
            was_silenced: true,
            ..
        }
    ) || state.silence(incident, now).is_some()
        || label_silence_of(state, incident, now, SILENCE_GRACE_MS).is_some()
}

/// Whether the incident passes the destination's filters.
pub fn is_routed_to(state: &ClusterState, name: &str, incident: &Incident) -> bool {
    let route = state.destination(name).zip(state.destination_routing(name));
    route.is_some_and(|(destination, routing)| passes(state, destination, &routing, incident))
}

fn passes(
    state: &ClusterState,
    destination: &Destination,
    routing: &DestinationRouting,
    incident: &Incident,
) -> bool {
    destination.config.accepts(incident) && matches_incident(state, &routing.matchers, incident)
}

/// The next notification of each group or incident that the destination does not know in its
/// current state, oldest first.
pub fn pending_notifications(
    state: &ClusterState,
    name: &str,
    now: Millis,
) -> Vec<PendingNotification> {
    let Some((destination, routing)) = state.destination(name).zip(state.destination_routing(name))
    else {
        return Vec::new();
    };
    let is_current = |incident: &Incident| {
        incident
            .ended_ms()
            .is_none_or(|ended_ms| now.saturating_sub(ended_ms) <= MAX_DELIVERY_DELAY_MS)
    };
    let is_muted = |incident: &Incident| {
        incident
            .ended_ms()
            .is_some_and(|ended_ms| ended_ms < destination.configured_ms)
            || is_silenced(state, incident, now)
    };
    let is_routed = |incident: &Incident| passes(state, destination, &routing, incident);
    let mut pending = Vec::new();
    for mut group in IncidentGroup::all(state).into_values() {
        if !group.members.iter().any(|member| is_current(member)) {
            continue;
        }

        let mut endpoints = group.members.clone();
        endpoints.retain(|member| is_about_endpoint(member));
        // Only the endpoints that failed at the same time count, or an old silence would mute new failures.
        let repeats_silenced = |sum: &Incident| {
            let time_ms = sum.recovered_ms().unwrap_or(now);
            let period = time_ms.saturating_sub(SILENCE_GRACE_MS)..time_ms + 1;
            let team = state.team_of_incident(sum.id);
            let mut summed = endpoints
                .iter()
                .filter(|member| member.overlaps(&period))
                .filter(|member| team.is_none() || state.team_of_incident(member.id) == team)
                .peekable();
            summed.peek().is_some() && summed.all(|member| is_muted(member))
        };
        let is_wanted = |incident: &Incident| {
            is_current(incident)
                && is_routed(incident)
                && !is_muted(incident)
                && !(sums_endpoints(incident) && repeats_silenced(incident))
        };
        let carrier = state.incident(group.id).ok().filter(|_| routing.is_grouped);
        // A member that the destination knows by itself was sent before its routing changed.
        let singles = group.members.extract_if(.., |member| {
            !routing.is_grouped || (member.id != group.id && member.delivered.contains_key(name))
        });
        for member in singles.collect::<Vec<_>>() {
            pending.extend(next_notification(
                state,
                &member,
                IncidentGroup::single(member.clone()),
                name,
                is_routed,
                is_wanted,
            ));
        }
        let is_settling = |carrier: &Incident| {
            state.incident_cause(carrier.id).is_some()
                && now.abs_diff(carrier.opened_ms) < GROUP_WAIT_MS
        };
        if let Some(carrier) = carrier.filter(|carrier| !is_settling(carrier)) {
            let notification = next_notification(state, carrier, group, name, is_routed, is_wanted);
            pending.extend(notification.map(|notification| PendingNotification {
                is_grouped: true,
                ..notification
            }));
        }
    }
    pending
}

fn is_about_endpoint(incident: &Incident) -> bool {
    matches!(incident.key.subject, IncidentSubject::Endpoint { .. })
}

/// Whether the incident repeats the failures of its group's endpoints.
fn sums_endpoints(incident: &Incident) -> bool {
    matches!(
        incident.key.subject,
        IncidentSubject::Fleet | IncidentSubject::Backend { .. } | IncidentSubject::Objective(_)
    )
}

/// A team speaks only for itself, so a group's notification goes on until every owner in it has
/// responded, or an operator has.
fn is_group_acknowledged(state: &ClusterState, group: &IncidentGroup) -> bool {
    let open = group.members.iter().filter(|member| member.is_open());
    let (acknowledged, others): (Vec<_>, Vec<_>) =
        open.partition(|member| member.acknowledgement.is_some());
    let is_covered = |other: &Incident| {
        let owner = state.team_of_incident(other.id);
        (owner.is_none() && sums_endpoints(other))
            || acknowledged.iter().any(|member| {
                !state.is_acknowledged_by_team(member.id)
                    || state.team_of_incident(member.id) == owner
            })
    };
    !acknowledged.is_empty() && others.iter().all(|other| is_covered(other))
}

/// A destination that knows of a problem always learns of its end, whatever the silences and filters
/// are by then. Only the incidents that pass its filters keep a group open for it, or acknowledge it.
fn next_notification(
    state: &ClusterState,
    carrier: &Arc<Incident>,
    all: IncidentGroup,
    name: &str,
    is_routed: impl Fn(&Incident) -> bool,
    is_wanted: impl Fn(&Incident) -> bool,
) -> Option<PendingNotification> {
    let select = |is_selected: &dyn Fn(&Incident) -> bool| {
        let members: Vec<_> = all
            .members
            .iter()
            .filter(|member| is_selected(member))
            .cloned()
            .collect();
        (!members.is_empty()).then_some(IncidentGroup {
            id: all.id,
            members,
        })
    };
    let (event, group) = match carrier.delivered.get(name) {
        None => (NotificationEvent::Opened, select(&is_wanted)?),
        Some(DeliveredState::Resolved) => {
            let has_endpoints = all.members.iter().any(|member| is_about_endpoint(member));
            let is_echo = |member: &Incident| {
                has_endpoints
                    && member.severity < IncidentSeverity::Critical
                    && sums_endpoints(member)
            };
            let rest = select(&|member| {
                member.status == IncidentStatus::Active && !is_echo(member) && is_wanted(member)
            });
            (NotificationEvent::Opened, rest?)
        }
        Some(DeliveredState::Open {
            severity,
            is_acknowledged,
        }) => {
            let known = select(&|member| member.severity >= *severity && is_routed(member))
                .or_else(|| select(&|member| member.severity >= *severity))?;
            let wanted = select(&|member| member.is_open() && is_wanted(member));
            match wanted {
                Some(wanted) if wanted.lead().severity > *severity => {
                    (NotificationEvent::Escalated, wanted)
                }
                _ if !known.lead().is_open() => (NotificationEvent::Resolved, known),
                Some(_) if !is_acknowledged && is_group_acknowledged(state, &known) => {
                    (NotificationEvent::Acknowledged, known)
                }
                _ => return None,
            }
        }
    };
    Some(PendingNotification {
        carrier: carrier.clone(),
        group,
        is_grouped: false,
        event,
    })
}
