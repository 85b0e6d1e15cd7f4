//! Reports a serving version with features or protections that its gateways ignore. An earlier release
//! may have stored it, or the fleet's gateways may have changed since its publication.

use std::collections::BTreeMap;

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{
    ClusterState, Digest, FleetName, IncidentSubject, IncidentValue, VersionRecord,
};
use krakend_gateway::{ServingEdition, ServingGateways, ignored_features};
use serde_json::Value;

use crate::{
    document::raw_document,
    publishing::{
        definite_gaps, missing_proxies_advice, running_nodes, serving_edition, serving_gateways,
    },
};

/// Parses a fleet's serving version once.
#[derive(Debug, Default)]
pub struct IgnoredFeatureMonitor(Option<VersionScan>);

/// Everything that a scan's result depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ScanInputs {
    digest: Digest,
    edition: ServingEdition,
    gateways: ServingGateways,
}

#[derive(Debug)]
struct VersionScan {
    inputs: ScanInputs,
    findings: Vec<FindingSummary>,
}

#[derive(Debug)]
struct FindingSummary {
    kind: AlarmKind,
    team: Option<String>,
    count: usize,
    first_description: String,
}

impl IgnoredFeatureMonitor {
    pub fn alarms(&mut self, state: &ClusterState, fleet: &FleetName) -> Vec<ActiveAlarm> {
        let version = state.version(fleet, state.serving_version(fleet));
        let (Some(version), Some(_)) = (version, running_nodes(state, fleet).next()) else {
            return Vec::new();
        };
        let inputs = ScanInputs {
            digest: version.digest,
            edition: serving_edition(state, fleet),
            gateways: serving_gateways(state, fleet),
        };
        self.0.take_if(|scan| scan.inputs != inputs);
        let scan = self
            .0
            .get_or_insert_with(|| VersionScan::new(state, version, inputs));
        scan.findings
            .iter()
            .map(|summary| summary.alarm(state, version))
            .collect()
    }
}

impl VersionScan {
    fn new(state: &ClusterState, version: &VersionRecord, inputs: ScanInputs) -> Self {
        let document = raw_document(version).unwrap_or_default();
        let features = ignored_features(&document, inputs.edition).into_iter();
        let descriptions = features.map(|feature| feature.description);
        let mut findings = Vec::from_iter(FindingSummary::new(
            AlarmKind::FeatureIgnored,
            None,
            descriptions,
        ));
        for (team, gaps) in gaps_by_team(state, &version.fleet, &document, inputs.gateways) {
            let kind = AlarmKind::ProtectionIneffective;
            findings.extend(FindingSummary::new(kind, team, gaps.into_iter()));
        }
        Self { inputs, findings }
    }
}

/// Describes the protections without effect. The platform's are under `None`.
fn gaps_by_team(
    state: &ClusterState,
    fleet: &FleetName,
    document: &[u8],
    gateways: ServingGateways,
) -> BTreeMap<Option<String>, Vec<String>> {
    let mut by_team = BTreeMap::<_, Vec<_>>::new();
    let root =
        std::cell::LazyCell::new(|| serde_json::from_slice::<Value>(document).unwrap_or_default());
    for gap in definite_gaps(state, fleet, document, gateways) {
        let index = gap.endpoint_index();
        let path = index.and_then(|index| root["endpoints"][index]["endpoint"].as_str());
        let team = path.and_then(|path| state.team_of_path(fleet, path));
        let description = format!("{} has no effect", gap.subject);
        by_team.entry(team.cloned()).or_default().push(description);
    }
    by_team
}

impl FindingSummary {
    fn new(
        kind: AlarmKind,
        team: Option<String>,
        mut descriptions: impl ExactSizeIterator<Item = String>,
    ) -> Option<Self> {
        Some(Self {
            kind,
            team,
            count: descriptions.len(),
            first_description: descriptions.next()?,
        })
    }

    fn alarm(&self, state: &ClusterState, version: &VersionRecord) -> ActiveAlarm {
        let fleet = &version.fleet;
        let first = &self.first_description;
        let mut description = format!("in v{} of fleet {fleet}, {first}", version.number);
        if self.count > 1 {
            description += &format!(" (and {} more)", self.count - 1);
        }
        if self.kind == AlarmKind::ProtectionIneffective
            && let Some(advice) = missing_proxies_advice(state, fleet)
        {
            description += &format!("; {advice}");
        }
        let team = self.team.clone();
        ActiveAlarm::new(self.kind, version.published_ms, description)
            .fleet(fleet)
            .subject(team.map_or(IncidentSubject::Fleet, IncidentSubject::Team))
            .value(IncidentValue::count(self.count as u64))
            .advice("; `config check` of its file says what to do")
    }
}
