//! Decides when an incident opens, recovers and ends, so that a problem that comes and goes is one incident.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{
    Incident, IncidentCommand, IncidentKey, IncidentObservation, IncidentSeverity, IncidentStatus,
    IncidentSubject, LIMITS_PARTITIONED_KIND, MANAGER_UNREACHABLE_KIND, MAX_OPEN_INCIDENTS,
    NO_NODES_KIND, NODE_HANGING_KIND, NODE_REFUSING_KIND, NODES_NOT_READY_KIND,
    NODES_UNREACHABLE_KIND,
};
use crate::{ClusterState, MINUTE_MS, Millis};

/// A new leader needs up to ten seconds to receive the other managers' alarms and the nodes' sessions.
const LEADER_WARM_UP_MS: u64 = 15_000;
/// The nodes' samples for one interval do not arrive at once, and the first ones alone may look healthy.
const RECOVERY_DELAY_MS: u64 = 4_000;
/// Traffic is judged by minutes, and the start of a minute says little about its rest.
const FLEET_END_DELAY_MS: u64 = 45_000;
/// These kinds open an incident only after `TRANSIENT_DELAY_MS`. An ordinary restart of a manager or a gateway causes most of them.
/// A node seems to fail alone while the others have not delivered their statistics yet, as after a lost quorum.
const TRANSIENT_KINDS: [&str; 9] = [
    LIMITS_PARTITIONED_KIND,
    MANAGER_UNREACHABLE_KIND,
    NODES_UNREACHABLE_KIND,
    NODES_NOT_READY_KIND,
    NO_NODES_KIND,
    "node-failing",
    NODE_HANGING_KIND,
    NODE_REFUSING_KIND,
    "statistics-silent",
];
const TRANSIENT_DELAY_MS: u64 = 30_000;
/// Short outages add up to that delay if there are this many within `EPISODE_WINDOW_MS`, as in a crash loop.
const MIN_EPISODES: usize = 3;
const EPISODE_WINDOW_MS: u64 = 10 * MINUTE_MS;

/// The leader's local debounce state. Create a new one for each term.
#[derive(Debug)]
pub struct IncidentTracker {
    created_ms: Millis,
    /// Since when each problem has been observed without an open incident.
    present_since: BTreeMap<IncidentKey, Millis>,
    /// The recent periods in which each outage was observed without an open incident.
    episodes: BTreeMap<IncidentKey, Vec<Range<Millis>>>,
    /// Since when the problem of each active incident has been missing.
    absent_since: BTreeMap<u64, Millis>,
    /// Since when the problem of each open incident has been less severe than the incident.
    lesser_since: BTreeMap<u64, Millis>,
}

impl IncidentTracker {
    /// All times are on the group's clock.
    pub fn new(now: Millis) -> Self {
        Self {
            created_ms: now,
            present_since: BTreeMap::new(),
            episodes: BTreeMap::new(),
            absent_since: BTreeMap::new(),
            lesser_since: BTreeMap::new(),
        }
    }

    /// Returns the commands that the leader should propose. Of several observations with one key, the first counts.
    pub fn plan(
        &mut self,
        state: &ClusterState,
        observations: &[IncidentObservation],
        now: Millis,
    ) -> Vec<IncidentCommand> {
        let mut observed: BTreeMap<_, _> =
            observations.iter().rev().map(|it| (&it.key, it)).collect();
        let is_warming_up = now.abs_diff(self.created_ms) < LEADER_WARM_UP_MS;
        let present_since = std::mem::take(&mut self.present_since);
        let absent_since = std::mem::take(&mut self.absent_since);
        let lesser_since = std::mem::take(&mut self.lesser_since);
        self.episodes.retain(|_, episodes| {
            episodes.retain(|it| now.abs_diff(it.end) < EPISODE_WINDOW_MS);
            !episodes.is_empty()
        });
        let (mut commands, mut open_count) = (Vec::new(), 0);
        for incident in state.open_incidents() {
            let id = incident.id;
            open_count += 1;
            self.episodes.remove(&incident.key);
            // The group's clock can be set back, so measure distances in both directions.
            let observation = observed.remove(&incident.key);
            if let Some(rest) = observation.filter(|it| has_become_less_severe(incident, it)) {
                let since = lesser_since.get(&id).copied().unwrap_or(now);
                self.lesser_since.insert(id, since);
                if now.abs_diff(since) >= end_delay_ms(incident) {
                    commands.push(IncidentCommand::BeginRecovery { id });
                    commands.push(IncidentCommand::End { id });
                    // The rest of the problem has lasted long enough to open its incident without a further delay.
                    commands.push(IncidentCommand::Observe(IncidentObservation {
                        since_ms: since,
                        ..rest.clone()
                    }));
                    continue;
                }
            }
            let command = match (observation, incident.status) {
                // The problem has returned with another cause, so it is another incident.
                (Some(observation), IncidentStatus::Recovering { .. })
                    if incident.version.is_some() && observation.version.is_none() =>
                {
                    commands.push(IncidentCommand::End { id });
                    Some(IncidentCommand::Observe(IncidentObservation {
                        since_ms: now,
                        ..observation.clone()
                    }))
                }
                // The nodes deliver their buffered statistics one by one, and the first may be the only one that has failures.
                (Some(observation), _)
                    if is_warming_up
                        && observation.severity > incident.severity
                        && observation.value.is_some_and(|it| it.total.is_some()) =>
                {
                    None
                }
                (Some(observation), _) => incident
                    .updated(observation)
                    .map(|_| IncidentCommand::Observe(observation.clone())),
                (None, _) if is_warming_up => None,
                (None, IncidentStatus::Recovering { since_ms }) => {
                    // Nothing was observed without a leader, and the nodes deliver the statistics of that time late.
                    let is_fleet_removed =
                        (incident.key.fleet.as_ref()).is_some_and(|it| state.fleet(it).is_none());
                    let delay_ms = if is_fleet_removed {
                        0
                    } else {
                        end_delay_ms(incident)
                    };
                    let is_due = now.abs_diff(since_ms) >= delay_ms
                        && now.abs_diff(self.created_ms) >= delay_ms.min(FLEET_END_DELAY_MS);
                    is_due.then_some(IncidentCommand::End { id })
                }
                (None, _) => {
                    let since = absent_since.get(&id).copied().unwrap_or(now);
                    self.absent_since.insert(id, since);
                    (now.abs_diff(since) >= RECOVERY_DELAY_MS)
                        .then_some(IncidentCommand::BeginRecovery { id })
                }
            };
            commands.extend(command);
        }
        for (key, observation) in observed
            .into_iter()
            .take(MAX_OPEN_INCIDENTS.saturating_sub(open_count))
        {
            let since = present_since.get(key).copied().unwrap_or(now);
            self.present_since.insert(key.clone(), since);
            if !TRANSIENT_KINDS.contains(&key.kind.as_str())
                || now.abs_diff(since) >= TRANSIENT_DELAY_MS
                || self.record_episode(observation, since..now)
            {
                let since_ms = observation.since_ms.min(since);
                commands.push(IncidentCommand::Observe(IncidentObservation {
                    since_ms,
                    ..observation.clone()
                }));
            }
        }
        commands
    }

    /// Returns whether the problem is an outage that keeps returning. A fleet's lesser problems do not add up, because each may
    /// be about another node.
    fn record_episode(&mut self, observation: &IncidentObservation, period: Range<Millis>) -> bool {
        if observation.severity < IncidentSeverity::Critical
            && observation.key.kind != MANAGER_UNREACHABLE_KIND
        {
            return false;
        }
        let episodes = self.episodes.entry(observation.key.clone()).or_default();
        episodes.pop_if(|it| it.start == period.start);
        episodes.push(period);
        let total_ms: u64 = episodes.iter().map(|it| it.end.abs_diff(it.start)).sum();
        episodes.len() >= MIN_EPISODES && total_ms >= TRANSIENT_DELAY_MS
    }
}

/// Such an incident ends, and the rest of its problem opens another. If it stayed open, the next outage would be part of a page
/// that has been acknowledged. A rollout fails only once, so its incident can stay.
fn has_become_less_severe(incident: &Incident, observation: &IncidentObservation) -> bool {
    observation.severity < incident.severity
        && !matches!(incident.key.subject, IncidentSubject::Rollout(_))
}

/// How long a problem must stay away before its incident ends.
fn end_delay_ms(incident: &Incident) -> u64 {
    match incident.key.subject {
        // A rollout's phase is a decision, not a measurement, and each wait for approval needs its own notification.
        IncidentSubject::Rollout(_) => 0,
        _ if incident.is_recurrence => 5 * MINUTE_MS,
        IncidentSubject::Group | IncidentSubject::Manager(_) | IncidentSubject::Destination(_) => {
            15_000
        }
        _ => FLEET_END_DELAY_MS,
    }
}
