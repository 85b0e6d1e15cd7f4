//! Presents incidents for the API and for notifications.

pub mod labels;
pub mod objectives;
mod remedies;

use krakend_alerting::{
    ActiveAlarm, AlarmKind, Area, IncidentGroup, incident_labels, incident_title, percent,
    silence_of, subject_name,
};
use std::{cmp::Reverse, collections::BTreeMap, sync::OnceLock};

use krakend_api as api;
use krakend_domain::{
    ClusterState, Incident, IncidentKey, IncidentSeverity, IncidentStatus, IncidentSubject,
    IncidentValue, MINUTE_MS, Millis,
};

use crate::clock::rfc3339;
pub use remedies::rollback_remedy;

/// The stored incidents together with this manager's current observations, which are newer.
pub struct IncidentView<'a> {
    pub state: &'a ClusterState,
    pub now: Millis,
    pub alarms: Vec<ActiveAlarm>,
    groups: OnceLock<BTreeMap<u64, IncidentGroup>>,
}

impl<'a> IncidentView<'a> {
    pub fn new(state: &'a ClusterState, now: Millis, alarms: Vec<ActiveAlarm>) -> Self {
        Self {
            state,
            now,
            alarms,
            groups: OnceLock::new(),
        }
    }

    /// A view without current values.
    pub fn stored_only(state: &'a ClusterState, now: Millis) -> Self {
        Self::new(state, now, Vec::new())
    }

    /// The observed problems that have no open incident.
    pub fn unstored(&self) -> Vec<Incident> {
        let mut known: std::collections::BTreeSet<_> =
            self.state.open_incidents().map(|it| &it.key).collect();
        let new = self
            .alarms
            .iter()
            .filter(|alarm| known.insert(&alarm.observation.key));
        new.map(|alarm| Incident::from_observation(&alarm.to_observation(), self.now))
            .collect()
    }

    /// All open incidents, the most urgent first.
    pub fn open(&self) -> Vec<api::Incident> {
        let unstored = self.unstored();
        let all = unstored
            .iter()
            .chain(self.state.open_incidents().map(AsRef::as_ref));
        let mut all: Vec<_> = all.map(|it| (self.to_api(it), it)).collect();
        // Among equals, a problem of the whole fleet comes before those of its parts.
        all.sort_by_key(|(it, stored)| {
            (
                it.status,
                it.silenced_until.is_some(),
                Reverse(it.severity),
                &stored.key.subject,
            )
        });
        all.into_iter().map(|(it, _)| it).collect()
    }

    pub fn to_api(&self, stored: &Incident) -> api::Incident {
        let alarm = self.alarm_of(stored);
        let observation = alarm.map(ActiveAlarm::to_observation);
        let observation = observation.as_ref();
        let updated = observation.and_then(|observation| stored.updated(observation));
        let cause = match stored.id {
            0 => alarm.and_then(|alarm| alarm.causes.first()),
            id => self.state.incident_cause(id),
        };
        let incident = updated.as_ref().unwrap_or(stored);
        let current = observation.and_then(|it| it.value);
        let subject = self.subject(&incident.key);
        // A recovering incident is judged by the silences of its last failure, which may have ended since.
        let silence = silence_of(self.state, incident, self.now)
            .filter(|silence| !incident.is_open() || silence.until_ms > self.now);
        let mut presented = api::Incident {
            request_filter: None,
            runbook_url: Some(krakend_handbook::runbook_url(&incident.key.kind)),
            id: Some(incident.id).filter(|id| *id > 0),
            kind: incident.key.kind.clone(),
            fleet: incident.key.fleet.as_ref().map(ToString::to_string),
            area: Area::of(&incident.key).name().into(),
            severity: to_api_severity(incident.severity),
            status: match incident.status {
                IncidentStatus::Active => api::IncidentStatus::Active,
                IncidentStatus::Recovering { .. } => api::IncidentStatus::Recovering,
                IncidentStatus::Ended { .. } => api::IncidentStatus::Ended,
            },
            title: incident_title(self.state, incident, current.or(incident.worst)),
            subject,
            description: observation
                .map_or(&incident.description, |it| &it.description)
                .clone(),
            started_at: rfc3339(self.started_ms(incident)),
            ended_at: incident.ended_ms().map(rfc3339),
            current: current.map(to_api_value),
            worst: incident.worst.map(to_api_value),
            version: incident.version,
            acknowledged_by: incident.acknowledgement.as_ref().map(|it| it.by.clone()),
            acknowledged_at: incident
                .acknowledgement
                .as_ref()
                .map(|it| rfc3339(it.at_ms)),
            silence: silence.as_ref().and_then(|silence| silence.id),
            silenced_by: silence.as_ref().map(|silence| silence.by.into()),
            silenced_until: silence.map(|it| rfc3339(it.until_ms)),
            remedies: self.remedies(incident),
            cause: cause.map(|cause| api::IncidentCause {
                kind: cause.kind.name().into(),
                name: cause.name.clone(),
                summary: cause.summary.clone(),
                hosts: cause.hosts.clone(),
            }),
            labels: incident_labels(self.state, incident),
            group: self.group_of(stored).map(|group| self.to_api_group(group)),
        };
        presented.request_filter = request_filter(&presented);
        presented
    }

    fn alarm_of(&self, incident: &Incident) -> Option<&ActiveAlarm> {
        self.alarms
            .iter()
            .find(|alarm| incident.is_open() && alarm.observation.key == incident.key)
    }

    fn group_of(&self, incident: &Incident) -> Option<&IncidentGroup> {
        self.state.incident_cause(incident.id)?;
        let groups = self.groups.get_or_init(|| IncidentGroup::all(self.state));
        groups.get(&self.state.incident_group(incident.id))
    }

    pub fn to_api_group(&self, group: &IncidentGroup) -> api::IncidentGroup {
        let lead = group.lead();
        let current = self
            .alarm_of(lead)
            .and_then(|alarm| alarm.observation.value);
        api::IncidentGroup {
            id: group.id,
            title: group.title_with(self.state, current.or(lead.worst)),
            size: group.members.len() as u32,
            lead: lead.id,
        }
    }

    /// Failures are dated by their first minute, which may have begun before the version that caused them.
    fn started_ms(&self, incident: &Incident) -> Millis {
        let version = incident.key.fleet.as_ref().zip(incident.version);
        let version = version.and_then(|(fleet, number)| self.state.version(fleet, number));
        let first_minute =
            incident.started_ms..incident.opened_ms.min(incident.started_ms + MINUTE_MS);
        version
            .map(|it| it.published_ms)
            .filter(|it| first_minute.contains(it))
            .unwrap_or(incident.started_ms)
    }

    fn subject(&self, key: &IncidentKey) -> api::IncidentSubject {
        let named = |kind: &str| api::IncidentSubject {
            kind: kind.into(),
            name: subject_name(self.state, key),
            ..Default::default()
        };
        match &key.subject {
            IncidentSubject::Group => named("group"),
            IncidentSubject::Fleet => named("fleet"),
            IncidentSubject::Manager(_) => named("manager"),
            IncidentSubject::Destination(_) => named("destination"),
            IncidentSubject::ApiKey(_) => named("api-key"),
            IncidentSubject::Team(_) | IncidentSubject::TeamChange { .. } => named("team"),
            IncidentSubject::Objective(_) => named("objective"),
            IncidentSubject::Node(id) => api::IncidentSubject {
                node_id: Some(id.0.to_string()),
                ..named("node")
            },
            IncidentSubject::Endpoint { method, path } => api::IncidentSubject {
                method: Some(method.clone()),
                path: Some(path.clone()),
                ..named("endpoint")
            },
            IncidentSubject::Backend { host, url_pattern } => api::IncidentSubject {
                host: Some(host.clone()),
                path: Some(url_pattern.clone()),
                ..named("backend")
            },
            IncidentSubject::Rollout(id) => api::IncidentSubject {
                rollout: Some(*id),
                ..named("rollout")
            },
        }
    }
}

fn request_filter(incident: &api::Incident) -> Option<api::IncidentRequestFilter> {
    let subject = &incident.subject;
    let has_samples = match AlarmKind::from_name(&incident.kind)? {
        AlarmKind::TrafficFallen | AlarmKind::ObjectiveTraffic | AlarmKind::EndpointRedirecting => {
            false
        }
        kind => kind.measures_requests() || kind.area() == Area::Traffic,
    };
    has_samples.then(|| api::IncidentRequestFilter {
        endpoint: subject.path.clone().filter(|_| subject.kind == "endpoint"),
        // A real KrakenD's backend with several hosts has a placeholder instead of an address.
        host: subject.host.clone().filter(|it| it.contains("://")),
        node: subject.node_id.clone(),
        from: incident.started_at.clone(),
        to: incident.ended_at.clone(),
    })
}

pub fn to_api_severity(severity: IncidentSeverity) -> api::Severity {
    match severity {
        IncidentSeverity::Info => api::Severity::Info,
        IncidentSeverity::Warning => api::Severity::Warning,
        IncidentSeverity::Critical => api::Severity::Critical,
    }
}

fn to_api_value(value: IncidentValue) -> api::IncidentValue {
    api::IncidentValue {
        count: value.count,
        total: value.total,
        percent: percent(value),
    }
}

#[cfg(test)]
mod tests {

    use krakend_domain::{FleetName, GatewayKind, RolloutOptions, RolloutReason};

    use super::*;
    use crate::test_support::{START, TestGroup};

    fn present(group: &TestGroup, alarm: ActiveAlarm) -> api::Incident {
        let incident = Incident::from_observation(&alarm.to_observation(), group.now);
        IncidentView::stored_only(&group.state, group.now).to_api(&incident)
    }

    #[test]
    fn an_incident_does_not_start_before_its_version() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.now += 20_000;
        group.publish(RolloutOptions::default());
        group.advance_minutes(1);
        for (version, started_ms) in [(None, START), (Some(1), START + 20_000)] {
            let alarm = ActiveAlarm::new(AlarmKind::RequestsFailing, START, "")
                .fleet(&FleetName::default_fleet())
                .version(version);
            assert_eq!(present(&group, alarm).started_at, rfc3339(started_ms));
        }
    }

    #[test]
    fn an_incident_about_sampled_requests_has_the_filter_that_finds_them() {
        let group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let backend = |host: &str| IncidentSubject::Backend {
            host: host.into(),
            url_pattern: "/b".into(),
        };
        let endpoint = IncidentSubject::Endpoint {
            method: "GET".into(),
            path: "/a".into(),
        };
        for (kind, subject, expected) in [
            (
                "endpoint-failing",
                endpoint.clone(),
                Some([Some("/a"), None]),
            ),
            (
                "backend-failing",
                backend("http://b"),
                Some([None, Some("http://b")]),
            ),
            ("backend-failing", backend("(several)"), Some([None, None])),
            ("endpoint-redirecting", endpoint, None),
            ("disk-low", IncidentSubject::Group, None),
        ] {
            let filter = present(
                &group,
                ActiveAlarm::reported(kind, START, "").subject(subject),
            )
            .request_filter;
            let found = filter
                .as_ref()
                .map(|it| [it.endpoint.as_deref(), it.host.as_deref()]);
            assert_eq!(found, expected, "{kind}");
        }
    }

    #[test]
    fn a_retry_is_a_remedy_only_after_a_confirmed_rollback_of_a_version_without_a_known_fault() {
        let failed_check = RolloutReason::CheckFailed {
            name: "smoke".into(),
            text: String::new(),
        };
        for (reason, is_confirmed, expected) in [
            (RolloutReason::NoStatistics, true, &["retry"][..]),
            (RolloutReason::NoStatistics, false, &[]),
            (failed_check, true, &[]),
        ] {
            let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
            group.fail_rollout(reason);
            if is_confirmed {
                group.acknowledge(1, None);
            }
            let fleet = FleetName::default_fleet();
            let id = group.state.latest_rollout(&fleet).expect("a rollout").id;
            let alarm = ActiveAlarm::new(AlarmKind::RolloutRolledBack, START, "")
                .fleet(&fleet)
                .subject(IncidentSubject::Rollout(id));
            let remedies = present(&group, alarm).remedies;
            let actions: Vec<_> = remedies.iter().map(|it| it.action.as_str()).collect();
            assert_eq!(actions, expected);
        }
    }
}
