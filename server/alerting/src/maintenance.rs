//! Finds the past periods in which an objective's requests failed under a silence. They count against its budget, but not in
//! its burn windows: those would page for the maintenance after the silence, and then say nothing of new errors.

use std::ops::Range;

use krakend_domain::{HOUR_MS, IncidentSubject, MINUTE_MS, Millis, Objective};

use crate::FleetContext;
use crate::classify::Period;
use crate::labels::matches_incident;
use crate::route::is_silenced;

/// The longest burn window.
const MAX_AGE_MS: u64 = 25 * HOUR_MS;

pub(crate) struct SilencedPeriods(Vec<Range<Millis>>);

impl SilencedPeriods {
    pub fn of(context: FleetContext<'_>, name: &str, objective: &Objective) -> Self {
        let FleetContext { state, now, .. } = context;
        let mut periods = Vec::new();
        for incident in state.incidents() {
            let is_relevant = incident.key.fleet.as_ref() == Some(context.fleet)
                && incident.overlaps(&(now.saturating_sub(MAX_AGE_MS)..now))
                && match &incident.key.subject {
                    IncidentSubject::Objective(own) => own == name,
                    IncidentSubject::Endpoint { method, path } => objective.covers(method, path),
                    _ => false,
                };
            if !is_relevant {
                continue;
            }
            // The minute before the onset may have the first failures.
            let start_ms = incident.started_ms.saturating_sub(MINUTE_MS);
            if let Some(recovered_ms) = incident.recovered_ms()
                && is_silenced(state, incident, now)
            {
                periods.push(start_ms..recovered_ms);
            }
            for (_, silence) in state.label_silences() {
                let period = silence.starts_ms..silence.ends_ms;
                if period.end <= now
                    && incident.overlaps(&period)
                    && matches_incident(state, &silence.matchers, incident)
                {
                    periods.push(start_ms.max(period.start)..period.end);
                }
            }
        }
        Self(periods)
    }

    /// Counts no request as bad in the windows of this length that overlap a silenced period.
    pub fn excuse(&self, mut windows: Vec<Period>, length_ms: u64) -> Vec<Period> {
        for window in &mut windows {
            let overlaps = |silenced: &Range<Millis>| {
                silenced.start < window.start_ms + length_ms && window.start_ms < silenced.end
            };
            if self.0.iter().any(overlaps) {
                window.bad = 0;
            }
        }
        windows
    }
}
