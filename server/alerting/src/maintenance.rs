//! Finds the past periods in which requests failed under a silence, and leaves their failures out of the rules' windows. A long
//! window, or one that has grown for a quiet endpoint, would page for the maintenance after its silence, and then say nothing of
//! new errors. The failures still count against a budget.

use std::collections::BTreeMap;
use std::ops::Range;

use krakend_domain::{HOUR_MS, IncidentSubject, MINUTE_MS, Millis, Objective};

use crate::FleetContext;
use crate::classify::Period;
use crate::labels::matches_incident;
use crate::route::is_silenced;

/// The longest burn window.
const MAX_AGE_MS: u64 = 25 * HOUR_MS;
/// By then the statistics have a later minute, so that an outage that goes on does not seem to recover.
const DELAY_MS: u64 = 80_000;

/// The silenced periods of a fleet's subjects.
pub(crate) struct PastMaintenance(BTreeMap<IncidentSubject, Vec<Range<Millis>>>);

pub(crate) struct SilencedPeriods(Vec<Range<Millis>>);

impl PastMaintenance {
    pub fn of(context: FleetContext<'_>) -> Self {
        let FleetContext { state, now, .. } = context;
        let mut by_subject = BTreeMap::<_, Vec<_>>::new();
        for incident in state.incidents() {
            if incident.key.fleet.as_ref() != Some(context.fleet)
                || !incident.overlaps(&(now.saturating_sub(MAX_AGE_MS)..now))
            {
                continue;
            }
            let mut add = |period: Range<Millis>| {
                if period.end + DELAY_MS <= now {
                    by_subject
                        .entry(incident.key.subject.clone())
                        .or_default()
                        .push(period);
                }
            };
            // The minute before the onset may have the first failures.
            let start_ms = incident.started_ms.saturating_sub(MINUTE_MS);
            if let Some(recovered_ms) = incident.recovered_ms()
                && is_silenced(state, incident, now)
            {
                add(start_ms..recovered_ms);
            }
            for (_, silence) in state.label_silences() {
                let period = silence.starts_ms..silence.ends_ms;
                if incident.overlaps(&period)
                    && matches_incident(state, &silence.matchers, incident)
                {
                    add(start_ms.max(period.start)..period.end);
                }
            }
        }
        Self(by_subject)
    }

    /// The fleet has the periods of all its parts.
    pub fn of_subject(&self, subject: &IncidentSubject) -> SilencedPeriods {
        if *subject == IncidentSubject::Fleet {
            return SilencedPeriods(self.0.values().flatten().cloned().collect());
        }
        SilencedPeriods(self.0.get(subject).cloned().unwrap_or_default())
    }

    pub fn of_objective(
        &self,
        subject: &IncidentSubject,
        objective: &Objective,
    ) -> SilencedPeriods {
        let relevant = self.0.iter().filter(|(other, _)| match other {
            IncidentSubject::Endpoint { method, path } => objective.covers(method, path),
            _ => *other == subject,
        });
        SilencedPeriods(relevant.flat_map(|(_, periods)| periods.clone()).collect())
    }
}

impl SilencedPeriods {
    pub fn contains(&self, time_ms: Millis) -> bool {
        self.0.iter().any(|period| period.contains(&time_ms))
    }

    /// Counts the bad requests as served if the window, which has this length, overlaps a silenced period.
    pub fn excuse(&self, mut window: Period, length_ms: u64) -> Period {
        let overlaps = |silenced: &Range<Millis>| {
            silenced.start < window.start_ms + length_ms && window.start_ms < silenced.end
        };
        if self.0.iter().any(overlaps) {
            window.served += std::mem::take(&mut window.bad);
        }
        window
    }

    pub fn excuse_all(&self, windows: &[Period], length_ms: u64) -> Vec<Period> {
        windows
            .iter()
            .map(|window| self.excuse(*window, length_ms))
            .collect()
    }
}
