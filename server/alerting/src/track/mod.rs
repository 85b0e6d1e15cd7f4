//! Decides when an incident opens, recovers and ends, so that a problem that comes and goes is one
//! incident. No other stage has hysteresis.

mod cause;
mod sustain;

use std::collections::BTreeMap;
use std::ops::Range;

use krakend_domain::{
    AlertingCommand, CauseKind, ClusterState, Command, FleetName, Incident, IncidentCause,
    IncidentCommand, IncidentDetails, IncidentKey, IncidentObservation, IncidentSeverity,
    IncidentStatus, IncidentSubject, MAX_OPEN_INCIDENTS, MINUTE_MS, Millis,
};

use crate::labels::labels_at_opening;
use crate::{ActiveAlarm, AlarmKind};
use cause::{choose_cause, has_other_cause, has_other_hosts};
pub(crate) use sustain::sustain;

/// A new leader needs up to ten seconds to receive the other managers' alarms and the nodes' sessions.
const LEADER_WARM_UP_MS: u64 = 15_000;
/// The nodes' samples for one interval do not arrive at once, and the first ones alone may look healthy.
const RECOVERY_DELAY_MS: u64 = 4_000;
/// Traffic is judged by minutes, and the start of a minute says little about its rest.
const FLEET_END_DELAY_MS: u64 = 45_000;
/// Longer than the evidence of a cause takes to fade.
const CAUSE_CHANGE_DELAY_MS: u64 = 2 * MINUTE_MS;
/// The same if other hosts explain the failures, and the incident's own no longer do.
const HOST_CHANGE_DELAY_MS: u64 = 30_000;
/// Short outages add up to a kind's wait if there are this many within `EPISODE_WINDOW_MS`, as in a
/// crash loop.
const MIN_EPISODES: usize = 3;
const EPISODE_WINDOW_MS: u64 = 10 * MINUTE_MS;
/// The endpoints and backends of one cause must leave room for other incidents.
pub(crate) const MAX_GROUP_SIZE: usize = 400;

/// The leader's local debounce state. Create a new one for each term.
#[derive(Debug)]
pub struct IncidentTracker {
    created_ms: Millis,
    /// Since when each problem has been observed without an open incident.
    present_since: BTreeMap<IncidentKey, Millis>,
    /// The recent periods in which each outage was observed without an open incident.
    episodes: BTreeMap<IncidentKey, Vec<Range<Millis>>>,
    /// Since when each open incident has differed from its alarm in this way.
    differing_since: BTreeMap<(u64, Difference), Millis>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Difference {
    Absent,
    LessSevere,
    OtherCause,
}

/// A cause's identity within the whole group.
type CauseKey = (Option<FleetName>, CauseKind, String);

fn cause_key(alarm: &ActiveAlarm, cause: &IncidentCause) -> CauseKey {
    (
        alarm.observation.key.fleet.clone(),
        cause.kind,
        cause.name.clone(),
    )
}

impl IncidentTracker {
    /// All times are on the group's clock. It can be set back, so distances count in both directions.
    pub fn new(now: Millis) -> Self {
        Self {
            created_ms: now,
            present_since: BTreeMap::new(),
            episodes: BTreeMap::new(),
            differing_since: BTreeMap::new(),
        }
    }

    /// Returns the commands that the leader should propose. Of several alarms with one key, the
    /// first counts.
    pub fn plan(
        &mut self,
        state: &ClusterState,
        alarms: &[ActiveAlarm],
        now: Millis,
    ) -> Vec<Command> {
        let mut unmatched: BTreeMap<_, _> = alarms
            .iter()
            .rev()
            .map(|alarm| (&alarm.observation.key, alarm))
            .collect();
        let previous = std::mem::take(&mut self.differing_since);
        let mut commands = Vec::new();
        let mut group_sizes = BTreeMap::<CauseKey, usize>::new();
        let mut open_count = 0;
        for incident in state.open_incidents() {
            open_count += 1;
            self.episodes.remove(&incident.key);
            let alarm = unmatched.remove(&incident.key);
            if let Some(alarm) = alarm
                && let Some(cause) = state.incident_cause(incident.id).or(alarm.causes.first())
            {
                *group_sizes.entry(cause_key(alarm, cause)).or_default() +=
                    usize::from(is_capped(alarm));
            }
            let differing_ms = difference(state, incident, alarm).map(|difference| {
                let key = (incident.id, difference);
                let since_ms = previous.get(&key).copied().unwrap_or(now);
                self.differing_since.insert(key, since_ms);
                (difference, now.abs_diff(since_ms))
            });
            commands.extend(self.plan_open(state, incident, alarm, differing_ms, now));
        }
        let room = MAX_OPEN_INCIDENTS.saturating_sub(open_count);
        let due = self.due_alarms(unmatched.into_values().collect(), now);
        let admitted = due.into_iter().filter(|(alarm, _)| {
            let Some(cause) = choose_cause(state, alarm).filter(|_| is_capped(alarm)) else {
                return true;
            };
            let size = group_sizes.entry(cause_key(alarm, &cause)).or_default();
            *size += 1;
            *size <= MAX_GROUP_SIZE
        });
        commands.extend(
            admitted
                .take(room)
                .map(|(alarm, since_ms)| open(state, alarm, since_ms)),
        );
        commands
    }

    fn plan_open(
        &self,
        state: &ClusterState,
        incident: &Incident,
        alarm: Option<&ActiveAlarm>,
        differing_ms: Option<(Difference, u64)>,
        now: Millis,
    ) -> Vec<Command> {
        let id = incident.id;
        let leading_ms = now.abs_diff(self.created_ms);
        let is_warming_up = leading_ms < LEADER_WARM_UP_MS;
        let wrap = |command| Command::Incident(Box::new(command));
        let Some(alarm) = alarm else {
            let command = match (incident.status, differing_ms) {
                _ if is_warming_up => None,
                (IncidentStatus::Recovering { since_ms }, _) => {
                    let is_fleet_removed = incident
                        .key
                        .fleet
                        .as_ref()
                        .is_some_and(|fleet| state.fleet(fleet).is_none());
                    let delay_ms = if is_fleet_removed {
                        0
                    } else {
                        end_delay_ms(incident)
                    };
                    // Nothing was observed without a leader, and the nodes deliver the statistics of that time late.
                    let is_due = now.abs_diff(since_ms) >= delay_ms
                        && leading_ms >= delay_ms.min(FLEET_END_DELAY_MS);
                    is_due.then_some(IncidentCommand::End { id })
                }
                (_, Some((_, RECOVERY_DELAY_MS..))) => Some(IncidentCommand::BeginRecovery { id }),
                _ => None,
            };
            return Vec::from_iter(command.map(wrap));
        };
        // If the incident stayed open, the next outage would be part of a page that has been
        // acknowledged, or of another cause's silence.
        let is_replaced = match differing_ms {
            Some((Difference::LessSevere, lasted_ms)) => lasted_ms >= end_delay_ms(incident),
            Some((Difference::OtherCause, _))
                if incident.status != IncidentStatus::Active
                    || alarm.observation.severity > incident.severity =>
            {
                true
            }
            Some((Difference::OtherCause, lasted_ms))
                if has_other_hosts(state, incident, alarm) =>
            {
                lasted_ms >= HOST_CHANGE_DELAY_MS
            }
            Some((Difference::OtherCause, lasted_ms)) => lasted_ms >= CAUSE_CHANGE_DELAY_MS,
            _ => false,
        };
        if is_replaced {
            let ends = [
                IncidentCommand::BeginRecovery { id },
                IncidentCommand::End { id },
            ];
            return ends
                .map(wrap)
                .into_iter()
                .chain([open(state, alarm, now)])
                .collect();
        }
        let mut observation = alarm.to_observation();
        if state.incident_details(id).is_some() {
            observation.version = incident.version;
        }
        // The nodes deliver their buffered statistics one by one, and the first may be the only one that has failures.
        let is_share = observation.value.is_some_and(|value| value.total.is_some());
        let is_premature = is_warming_up && is_share && observation.severity > incident.severity;
        if is_premature || incident.updated(&observation).is_none() {
            return Vec::new();
        }
        vec![wrap(IncidentCommand::Observe(observation))]
    }

    /// The alarms that have lasted for their wait, and all others with the cause of one of these,
    /// the most severe first.
    fn due_alarms<'a>(
        &mut self,
        alarms: Vec<&'a ActiveAlarm>,
        now: Millis,
    ) -> Vec<(&'a ActiveAlarm, Millis)> {
        self.episodes.retain(|_, episodes| {
            episodes.retain(|episode| now.abs_diff(episode.end) < EPISODE_WINDOW_MS);
            !episodes.is_empty()
        });
        let previous = std::mem::take(&mut self.present_since);
        let mut due = Vec::new();
        let mut waiting = Vec::new();
        for alarm in alarms {
            let key = &alarm.observation.key;
            let since_ms = previous.get(key).copied().unwrap_or(now);
            self.present_since.insert(key.clone(), since_ms);
            let wait_ms = AlarmKind::of(key).map_or(0, AlarmKind::wait_ms);
            if now.abs_diff(since_ms) >= wait_ms
                || self.keeps_returning(&alarm.observation, since_ms..now, wait_ms)
            {
                due.push((alarm, since_ms));
            } else {
                waiting.push((alarm, since_ms));
            }
        }
        let first_cause = |alarm: &ActiveAlarm| Some(cause_key(alarm, alarm.causes.first()?));
        let due_causes: std::collections::BTreeSet<_> = due
            .iter()
            .filter_map(|(alarm, _)| first_cause(alarm))
            .collect();
        waiting.retain(|(alarm, _)| {
            first_cause(alarm).is_some_and(|cause| due_causes.contains(&cause))
        });
        due.extend(waiting);
        due.sort_by_key(|(alarm, _)| std::cmp::Reverse(alarm.observation.severity));
        due
    }

    /// Whether the problem is an outage that keeps returning. A fleet's lesser problems do not add
    /// up, because each may be about another node.
    fn keeps_returning(
        &mut self,
        observation: &IncidentObservation,
        period: Range<Millis>,
        wait_ms: u64,
    ) -> bool {
        let adds_up = match AlarmKind::of(&observation.key) {
            Some(AlarmKind::ManagerUnreachable) => true,
            _ => observation.severity == IncidentSeverity::Critical,
        };
        if !adds_up {
            return false;
        }
        let episodes = self.episodes.entry(observation.key.clone()).or_default();
        episodes.pop_if(|episode| episode.start == period.start);
        episodes.push(period);
        let total_ms: u64 = episodes
            .iter()
            .map(|episode| episode.end.abs_diff(episode.start))
            .sum();
        episodes.len() >= MIN_EPISODES && total_ms >= wait_ms
    }
}

/// An objective's incident is never held back, because it may be the only one that reaches its team.
fn is_capped(alarm: &ActiveAlarm) -> bool {
    matches!(
        alarm.observation.key.subject,
        IncidentSubject::Endpoint { .. } | IncidentSubject::Backend { .. }
    )
}

fn difference(
    state: &ClusterState,
    incident: &Incident,
    alarm: Option<&ActiveAlarm>,
) -> Option<Difference> {
    let Some(alarm) = alarm else {
        return Some(Difference::Absent);
    };
    // A rollout fails only once, so its incident can stay.
    let is_rollout = matches!(incident.key.subject, IncidentSubject::Rollout(_));
    if alarm.observation.severity < incident.severity && !is_rollout {
        return Some(Difference::LessSevere);
    }
    has_other_cause(state, incident, alarm).then_some(Difference::OtherCause)
}

fn open(state: &ClusterState, alarm: &ActiveAlarm, since_ms: Millis) -> Command {
    let mut observation = alarm.to_observation();
    observation.since_ms = observation.since_ms.min(since_ms);
    let cause = choose_cause(state, alarm).map(|cause| {
        let [name, summary] =
            [&cause.name, &cause.summary].map(|text| crate::truncate_for_storage(text));
        IncidentCause {
            name,
            summary,
            ..cause
        }
    });
    let details = IncidentDetails {
        group: 0,
        labels: labels_at_opening(state, &observation.key, cause.as_ref()),
        cause,
        recovery: alarm.recovery,
    };
    Command::Alerting(Box::new(AlertingCommand::OpenIncident {
        observation,
        details,
    }))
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
