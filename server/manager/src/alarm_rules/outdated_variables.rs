//! Reports the owners that still serve an old value of one of their fleet's variables.

use std::collections::BTreeMap;
use std::sync::Arc;

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{
    ClusterState, FleetName, IncidentSubject, IncidentValue, Millis, Owner, SourceRecord,
};

use crate::publishing::FleetComposer;

/// Reads the sources again only when they or the variables have changed.
#[derive(Debug, Default)]
pub struct OutdatedVariableMonitor {
    variables: BTreeMap<String, String>,
    sources: Vec<Arc<SourceRecord>>,
    alarms: Vec<ActiveAlarm>,
}

impl OutdatedVariableMonitor {
    pub fn alarms(
        &mut self,
        state: &ClusterState,
        fleet: &FleetName,
        now: Millis,
    ) -> &[ActiveAlarm] {
        let variables = state.fleet_variables(fleet);
        let sources = Vec::from_iter(state.serving_sources(fleet).cloned());
        if *variables != self.variables || sources != self.sources {
            let composer = FleetComposer::new(state, fleet);
            self.alarms = sources
                .iter()
                .filter_map(|source| alarm(&composer, &source.owner, now))
                .collect();
            self.variables.clone_from(variables);
            self.sources = sources;
        }
        &self.alarms
    }
}

fn alarm(composer: &FleetComposer, owner: &Owner, now: Millis) -> Option<ActiveAlarm> {
    let names = composer.outdated_variables(owner);
    if names.is_empty() {
        return None;
    }
    let fleet = &composer.fleet;
    let description = format!(
        "in fleet {fleet}, {owner} serves an old value of {} until it publishes again",
        names.join(", ")
    );
    let subject = match owner {
        Owner::Platform => IncidentSubject::Fleet,
        Owner::Team(team) => IncidentSubject::Team(team.clone()),
    };
    let alarm = ActiveAlarm::new(AlarmKind::VariableOutdated, now, description)
        .fleet(fleet)
        .subject(subject)
        .value(IncidentValue::count(names.len() as u64));
    Some(alarm)
}
