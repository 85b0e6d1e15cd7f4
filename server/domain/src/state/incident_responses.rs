//! Stores how people respond to an incident: its acknowledgement and its silence.
//!
//! An incident's silence is either that of its key, or one whose labels name only its cause.

use std::sync::Arc;

use super::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, CommandError, CommandOutput, Incident, IncidentAcknowledgement, IncidentKey,
    IncidentSilence, LabelMatchers, LabelSilence, MINUTE_MS, SAFE_DEFAULTS_LEVEL,
};

const MAX_SILENCES: usize = 1_000;
/// A silence that starts within this time is in force, because the managers' clocks differ.
const START_TOLERANCE_MS: u64 = MINUTE_MS;

impl LabelMatchers {
    /// Whether these select one cause, in a fleet or for a team.
    fn select_cause(&self) -> bool {
        let is_exact = |(name, value): (&String, &String)| {
            matches!(name.as_str(), "cause" | "fleet" | "team") && !value.ends_with('*')
        };
        self.0.contains_key("cause") && self.0.iter().all(is_exact)
    }
}

impl ClusterState {
    /// The open incidents with this one's cause, including itself.
    fn outage_of(&self, id: u64) -> impl Iterator<Item = &Arc<Incident>> {
        let group = self.incident_group(id);
        self.open_incidents()
            .filter(move |member| self.incident_group(member.id) == group)
    }

    fn has_labels(&self, id: u64, matchers: &LabelMatchers) -> bool {
        self.incident_details(id)
            .is_some_and(|details| matchers.matches(&details.labels))
    }
}

impl ApplyTransaction<'_> {
    fn responds_to_outages(&self) -> bool {
        self.state.meta.feature_level >= SAFE_DEFAULTS_LEVEL
    }

    fn is_by_member(&self, incident: &Incident) -> bool {
        let fleet = incident.key.fleet.as_ref();
        fleet.is_some_and(|fleet| self.submitter(fleet).has_grant)
    }

    /// Acknowledges every open incident with this one's cause. A member speaks only for its team's.
    pub(super) fn acknowledge_outage(
        &mut self,
        id: u64,
        is_acknowledged: bool,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let incident = self.state.incident(id)?;
        // An ended incident is history.
        if !incident.is_open() {
            return Ok(CommandOutput::Unchanged);
        }
        let is_by_member = self.is_by_member(incident);
        let team = self.state.team_of_incident(id);
        let mut ids = vec![id];
        if self.responds_to_outages() {
            ids = self.state.outage_of(id).map(|member| member.id).collect();
            ids.retain(|id| !is_by_member || self.state.team_of_incident(*id) == team);
        }
        let acknowledgement = is_acknowledged.then(|| IncidentAcknowledgement {
            by: by.into(),
            at_ms: self.now,
        });
        let mut output = CommandOutput::Unchanged;
        for id in ids {
            if self.set_acknowledgement(id, acknowledgement.clone(), is_by_member)? {
                output = CommandOutput::Done;
            }
        }
        Ok(output)
    }

    /// A new incident of an acknowledged outage is acknowledged too, unless it is more severe.
    pub(super) fn inherit_acknowledgement(&mut self, id: u64) -> Result<(), CommandError> {
        if !self.responds_to_outages() {
            return Ok(());
        }
        let state = &self.state;
        let severity = state.incident(id)?.severity;
        let covering = state.outage_of(id).find(|member| {
            member.acknowledgement.is_some()
                && member.severity >= severity
                && (!state.is_acknowledged_by_team(member.id)
                    || state.team_of_incident(member.id) == state.team_of_incident(id))
        });
        if let Some(member) = covering {
            let is_by_member = state.is_acknowledged_by_team(member.id);
            self.set_acknowledgement(id, member.acknowledgement.clone(), is_by_member)?;
        }
        Ok(())
    }

    /// An earlier acknowledgement stays. Returns whether anything has changed.
    fn set_acknowledgement(
        &mut self,
        id: u64,
        new: Option<IncidentAcknowledgement>,
        is_by_member: bool,
    ) -> Result<bool, CommandError> {
        let is_for_team = new.is_some() && is_by_member && self.state.has_rule(ApplyRule::Grants);
        let output = self.change_incident(id, |incident| {
            incident.acknowledgement =
                new.map(|new| incident.acknowledgement.take().unwrap_or(new));
        })?;
        let has_changed = output != CommandOutput::Unchanged;
        if !is_for_team {
            return Ok(self.state.team_acknowledgements.remove(&id).is_some() || has_changed);
        }
        if has_changed {
            self.state.team_acknowledgements.insert(id, ());
        }
        Ok(has_changed)
    }

    /// Sets the end of the incident's silence, which is now without a duration.
    pub(super) fn silence_incident(
        &mut self,
        id: u64,
        duration_ms: Option<u64>,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let incident = self.state.incident(id)?.clone();
        let until_ms = self.now.saturating_add(duration_ms.unwrap_or(0));
        // The incident may have ended, and a more severe one with its key may be silenced already.
        let current = self.state.silence(&incident, self.now);
        let silence = duration_ms.map(|_| IncidentSilence {
            max_severity: current.map_or(incident.severity, |current| current.max_severity),
            by: by.into(),
            until_ms,
        });
        let mut output = self.set_key_silence(incident.key.clone(), silence)?;
        let is_by_member = self.is_by_member(&incident);
        let own = self.cause_silences(|matchers| {
            self.state.has_labels(id, matchers)
                && matchers.fleet() == incident.key.fleet
                && (!is_by_member || matchers.team().is_some())
        });
        for silence_id in own {
            self.shorten_silence(silence_id, until_ms);
            output = CommandOutput::Done;
        }
        Ok(output)
    }

    /// Ends the silences that a new one of a cause replaces: those with its labels, and those of
    /// the incidents that it covers.
    pub(super) fn end_replaced_silences(&mut self, new: &LabelSilence) -> Result<(), CommandError> {
        if !self.responds_to_outages() || !self.is_cause_silence(new) {
            return Ok(());
        }
        for id in self.cause_silences(|matchers| *matchers == new.matchers) {
            self.shorten_silence(id, self.now);
        }
        let covered = self.state.open_incidents().filter(|incident| {
            self.state.silence(incident, self.now).is_some()
                && self.state.has_labels(incident.id, &new.matchers)
        });
        for key in Vec::from_iter(covered.map(|incident| incident.key.clone())) {
            self.set_key_silence(key, None)?;
        }
        Ok(())
    }

    fn is_cause_silence(&self, silence: &LabelSilence) -> bool {
        silence.matchers.select_cause()
            && silence.starts_ms <= self.now + START_TOLERANCE_MS
            && self.now < silence.ends_ms
    }

    /// The ids of the selected silences of causes that are in force.
    fn cause_silences(&self, is_selected: impl Fn(&LabelMatchers) -> bool) -> Vec<u64> {
        if !self.responds_to_outages() {
            return Vec::new();
        }
        self.state
            .label_silences()
            .filter(|(_, silence)| self.is_cause_silence(silence) && is_selected(&silence.matchers))
            .map(|(id, _)| *id)
            .collect()
    }

    fn shorten_silence(&mut self, id: u64, ends_ms: u64) {
        if let Some(silence) = self.state.label_silences.get_mut(&id) {
            silence.ends_ms = silence.ends_ms.min(ends_ms);
            silence.starts_ms = silence.starts_ms.min(silence.ends_ms);
        }
    }

    fn set_key_silence(
        &mut self,
        key: IncidentKey,
        silence: Option<IncidentSilence>,
    ) -> Result<CommandOutput, CommandError> {
        let stored = self.state.silences.get(&key);
        if stored.filter(|stored| self.now < stored.until_ms) == silence.as_ref() {
            return Ok(CommandOutput::Unchanged);
        }
        let mut silences = imbl::OrdMap::clone(&self.state.silences);
        silences = silences
            .into_iter()
            .filter(|(other, stored)| *other != key && self.now < stored.until_ms)
            .collect();
        silences.extend(silence.map(|silence| (key, silence)));
        if silences.len() > MAX_SILENCES {
            return Err(CommandError::TooMany {
                resource: "silences".into(),
                limit: MAX_SILENCES as u64,
            });
        }
        *self.state.silences = silences;
        Ok(CommandOutput::Done)
    }
}
