//! Collects what may explain one symptom.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use krakend_domain::{
    CauseKind, ChangeImpact, EventKind, IncidentCause, IncidentSubject, NO_ROUTE, NodeRecord,
};

use super::evidence::{
    CallFailure, EVIDENCE_PERIOD_MS, FailureEvidence, FailureSource, KEY_SERVER_REASONS,
    gateway_cause, host_cause, node_cause,
};
use super::hosts::{self, HostFailures};
use crate::classify::{Outcome, OutcomeCounts, Outcomes, Period, node_endpoints};
use crate::configuration::host_name;
use crate::detect::{Detection, Symptom, signals};
use crate::{AlarmKind, EndpointName, FleetContext};

/// Evidence, or a set of nodes, must account for this share of the failures.
const MIN_EVIDENCE_SHARE: f64 = 0.3;
const MIN_NODE_SHARE: f64 = 0.7;

#[derive(Clone, Default)]
pub(super) struct Explanation {
    /// The causes that the nodes or their statistics show, the most likely first.
    pub observed: Vec<IncidentCause>,
    /// The most likely cause, if none is observed.
    pub guess: Option<IncidentCause>,
    pub version: Option<u64>,
    pub revocation: Option<IncidentCause>,
}

/// One node's newest requests.
struct NodeRequests<'a> {
    node: &'a NodeRecord,
    total: OutcomeCounts,
    endpoints: BTreeMap<EndpointName, OutcomeCounts>,
}

pub(super) struct Explainer<'a> {
    detection: &'a Detection<'a>,
    evidence_by_path: BTreeMap<&'a str, Vec<&'a FailureEvidence>>,
    /// Summed over the endpoints with a finding, so that a quiet one gets the same host as the rest.
    host_failures: HostFailures<'a>,
    nodes: OnceCell<Vec<NodeRequests<'a>>>,
}

impl Explanation {
    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        let causes = self.observed.iter().chain(&self.guess);
        causes.flat_map(|cause| &cause.hosts).map(String::as_str)
    }

    /// Another host is never the cause of a backend's failures.
    pub fn restrict_to(&mut self, subject: &IncidentSubject) {
        let IncidentSubject::Backend { host, .. } = subject else {
            return;
        };
        if host.starts_with('(') {
            return;
        }
        let is_possible = |cause: &IncidentCause| {
            cause.hosts.is_empty() || cause.hosts.iter().any(|named| named == host_name(host))
        };
        self.observed.retain(is_possible);
        self.guess = self
            .guess
            .take()
            .filter(is_possible)
            .or_else(|| Some(host_cause(&[host], "fails")));
    }

    /// Whether this names the host, or no host at all.
    pub fn may_concern(&self, host: &str) -> bool {
        host.starts_with('(')
            || self.hosts().next().is_none()
            || self.hosts().any(|named| named == host)
    }
}

impl<'a> Explainer<'a> {
    pub fn new(detection: &'a Detection<'a>) -> Self {
        let mut explainer = Self {
            detection,
            evidence_by_path: BTreeMap::new(),
            host_failures: HostFailures::default(),
            nodes: OnceCell::new(),
        };
        for evidence in detection.context.evidence {
            explainer
                .evidence_by_path
                .entry(&evidence.path)
                .or_default()
                .push(evidence);
        }
        for (_, symptom) in detection.endpoint_symptoms() {
            if let Some(FailureSource::Call { failure, .. }) = explainer.main_source(symptom) {
                explainer
                    .host_failures
                    .add(&explainer.evidence_of(symptom), *failure);
            }
        }
        explainer
    }

    pub fn explain(&self, symptom: &Symptom) -> Explanation {
        let source = self.main_source(symptom);
        if let Some(revocation) = self.revocation(symptom, source) {
            return Explanation {
                revocation: Some(revocation),
                ..Explanation::default()
            };
        }
        let observed = self.observe(symptom, source);
        let guess = if observed.is_empty() {
            self.guess(symptom, source)
        } else {
            None
        };
        let served_endpoint = symptom
            .endpoint
            .as_ref()
            .filter(|endpoint| !endpoint.is_pseudo() && self.detection.served.contains(endpoint));
        let version = self
            .detection
            .context
            .blame(&symptom.onset, served_endpoint, |impact| {
                can_affect(impact, symptom, source)
            });
        Explanation {
            observed,
            guess,
            version,
            revocation: None,
        }
    }

    fn evidence_of(&self, symptom: &Symptom) -> Vec<&'a FailureEvidence> {
        let of_path = symptom
            .endpoint
            .as_ref()
            .and_then(|endpoint| self.evidence_by_path.get(endpoint.path.as_str()));
        let all = of_path.into_iter().flatten().copied();
        all.filter(|evidence| evidence.source.can_explain(symptom.outcomes))
            .collect()
    }

    /// The way in which most of the endpoint's requests fail, if the nodes know it.
    fn main_source(&self, symptom: &Symptom) -> Option<&'a FailureSource> {
        let evidence = self.evidence_of(symptom);
        let weight = |source: &FailureSource| -> u64 {
            let similar = evidence
                .iter()
                .filter(|other| source.is_similar(&other.source));
            similar.map(|other| other.count).sum()
        };
        let main = evidence
            .iter()
            .map(|evidence| &evidence.source)
            .max_by_key(|source| weight(source))?;
        let history = self
            .detection
            .endpoints
            .get(symptom.endpoint.as_ref()?)?
            .history();
        let failures: u64 = history[..2]
            .iter()
            .map(|counts| counts.sum(symptom.outcomes))
            .sum();
        (weight(main) as f64 >= MIN_EVIDENCE_SHARE * failures as f64).then_some(main)
    }

    fn revocation(
        &self,
        symptom: &Symptom,
        source: Option<&FailureSource>,
    ) -> Option<IncidentCause> {
        let FleetContext { state, fleet, .. } = self.detection.context;
        let reason = match source {
            Some(FailureSource::Rejection {
                reason,
                status: 401,
                ..
            }) => reason.as_str(),
            None if symptom.outcomes.contains(Outcome::Unauthorized) => "krakend",
            _ => return None,
        };
        let mut events = state
            .events()
            .take_while(|event| event.time_ms >= symptom.onset.start);
        let is_revoked = match reason {
            "token-revoked" => true,
            // These reasons cover keys that are wrong or lost too.
            "api-key" | "krakend" => events.any(|event| {
                event.kind == EventKind::AccessRevoked
                    && event.fleet.as_ref() == Some(fleet)
                    && symptom.onset.contains(&event.time_ms)
            }),
            _ => false,
        };
        is_revoked.then(|| {
            IncidentCause::new(
                CauseKind::Revocation,
                "revocation",
                "clients use a revoked key or token",
            )
        })
    }

    fn observe(&self, symptom: &Symptom, source: Option<&FailureSource>) -> Vec<IncidentCause> {
        let is_unrouted = symptom
            .endpoint
            .as_ref()
            .is_none_or(|endpoint| endpoint.path == NO_ROUTE);
        let alarms = self.detection.findings.iter().map(|finding| &finding.alarm);
        let mut certificates = alarms.filter(|alarm| {
            AlarmKind::GatewayCertificateExpiring.is_kind_of(&alarm.observation.key)
        });
        if is_unrouted
            && !symptom.outcomes.contains(Outcome::ServerError)
            && let Some(invalid) = certificates.find(|alarm| !alarm.causes.is_empty())
        {
            return invalid.causes.clone();
        }
        let Some(endpoint) = &symptom.endpoint else {
            return Vec::new();
        };
        if let Some(cause) = self.failing_nodes(endpoint, symptom.outcomes) {
            return vec![cause];
        }
        match source {
            None => Vec::new(),
            Some(FailureSource::Rejection { reason, title, .. }) => {
                vec![gateway_cause(reason, title)]
            }
            Some(FailureSource::Call { failure, .. }) => {
                let backends = self.detection.served.backends_of(endpoint);
                self.host_failures
                    .causes(&self.evidence_of(symptom), backends, *failure)
            }
        }
    }

    /// The nodes that stand out, at this endpoint or in total, and have nearly all of its failures.
    fn failing_nodes(&self, endpoint: &EndpointName, outcomes: Outcomes) -> Option<IncidentCause> {
        let FleetContext {
            state, fleet, now, ..
        } = self.detection.context;
        let nodes = self.nodes.get_or_init(|| {
            let read = |node: &'a NodeRecord| {
                let endpoints = node_endpoints(
                    state,
                    fleet,
                    node.id,
                    now.saturating_sub(2 * EVIDENCE_PERIOD_MS),
                    now,
                );
                let mut total = OutcomeCounts::default();
                endpoints.values().for_each(|counts| total += counts);
                NodeRequests {
                    node,
                    total,
                    endpoints,
                }
            };
            state.undrained_nodes(fleet).map(read).collect()
        });
        let measure = |counts: Option<&OutcomeCounts>| {
            counts
                .copied()
                .unwrap_or_default()
                .to_period(outcomes, now, 1.0)
        };
        let own: Vec<_> = nodes
            .iter()
            .map(|node| measure(node.endpoints.get(endpoint)))
            .collect();
        let totals: Vec<_> = nodes
            .iter()
            .map(|node| measure(Some(&node.total)))
            .collect();
        let [all_own, all_totals] = [&own, &totals].map(|periods| Period::sum(periods));
        // A client that a balancer keeps on one node takes nothing from that node's successes.
        let stands_out = |period: Period, all: Period| {
            signals::is_outlier(period, all)
                && 4 * period.served * (nodes.len() as u64) < 3 * all.served
        };
        let outliers = (0..nodes.len()).filter(|index| {
            stands_out(own[*index], all_own) || stands_out(totals[*index], all_totals)
        });
        let outliers: Vec<_> = outliers.collect();
        let failures: u64 = outliers.iter().map(|index| own[*index].bad).sum();
        if (failures as f64) < MIN_NODE_SHARE * all_own.bad.max(1) as f64 {
            return None;
        }
        let names: Vec<_> = outliers
            .iter()
            .map(|index| nodes[*index].node.name.as_str())
            .collect();
        node_cause(&names, "failing")
    }

    fn guess(&self, symptom: &Symptom, source: Option<&FailureSource>) -> Option<IncidentCause> {
        let endpoint = symptom.endpoint.as_ref()?;
        if endpoint.path == NO_ROUTE {
            return Some(IncidentCause::new(
                CauseKind::Gateway,
                "no-route",
                "requests reach no endpoint",
            ));
        }
        let failure = match source {
            Some(FailureSource::Call { failure, .. }) => *failure,
            _ if symptom.outcomes == Outcomes::ABANDONED => CallFailure::Abandoned,
            _ if symptom.outcomes == Outcomes::SLOW => CallFailure::Timeout,
            _ => CallFailure::Other,
        };
        let backends = self.detection.served.backends_of(endpoint);
        let of_others = self.host_failures.worst_of(backends);
        of_others.or_else(|| hosts::from_statistics(self.detection, backends, failure))
    }
}

/// Whether a diff can make requests fail in the way that they do.
fn can_affect(impact: &ChangeImpact, symptom: &Symptom, source: Option<&FailureSource>) -> bool {
    let Some(endpoint) = symptom
        .endpoint
        .as_ref()
        .filter(|endpoint| endpoint.path != NO_ROUTE)
    else {
        let unrouted = impact.for_endpoint(NO_ROUTE, "");
        return unrouted.listener_changed || unrouted.is_changed;
    };
    let change = impact.for_endpoint(&endpoint.path, &endpoint.method);
    match source {
        Some(FailureSource::Call { failure, .. }) if failure.is_unreachable() => {
            change.backends_changed
        }
        Some(FailureSource::Rejection { reason, .. })
            if KEY_SERVER_REASONS.contains(&reason.as_str()) =>
        {
            change.access_changed
        }
        _ => change.is_changed,
    }
}
