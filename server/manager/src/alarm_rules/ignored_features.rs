//! Reports a serving version with features of KrakenD Enterprise that its gateways ignore. An earlier
//! release may have stored it, or the fleet's gateways may have changed since its publication.

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{ClusterState, Digest, FleetName, IncidentValue, VersionRecord};
use krakend_gateway::{ServingEdition, ignored_features};

use crate::{
    document::raw_document,
    publishing::{running_nodes, serving_edition},
};

/// Parses a fleet's serving version once.
#[derive(Debug, Default)]
pub struct IgnoredFeatureMonitor(Option<VersionScan>);

#[derive(Debug)]
struct VersionScan {
    digest: Digest,
    edition: ServingEdition,
    count: usize,
    first_description: Option<String>,
}

impl IgnoredFeatureMonitor {
    pub fn alarm(&mut self, state: &ClusterState, fleet: &FleetName) -> Option<ActiveAlarm> {
        running_nodes(state, fleet).next()?;
        let version = state.version(fleet, state.serving_version(fleet))?;
        let edition = serving_edition(state, fleet);
        self.0
            .take_if(|scan| scan.digest != version.digest || scan.edition != edition);
        self.0
            .get_or_insert_with(|| VersionScan::new(version, edition))
            .alarm(version)
    }
}

impl VersionScan {
    fn new(version: &VersionRecord, edition: ServingEdition) -> Self {
        let document = raw_document(version).unwrap_or_default();
        let features = ignored_features(&document, edition);
        Self {
            digest: version.digest,
            edition,
            count: features.len(),
            first_description: features
                .into_iter()
                .next()
                .map(|feature| feature.description),
        }
    }

    fn alarm(&self, version: &VersionRecord) -> Option<ActiveAlarm> {
        let fleet = &version.fleet;
        let first = self.first_description.as_ref()?;
        let mut description = format!("in v{} of fleet {fleet}, {first}", version.number);
        if self.count > 1 {
            description += &format!(" (and {} more)", self.count - 1);
        }
        let alarm = ActiveAlarm::new(AlarmKind::FeatureIgnored, version.published_ms, description)
            .fleet(fleet)
            .value(IncidentValue::count(self.count as u64));
        Some(alarm.advice("; `config check` of its file says what to do"))
    }
}
