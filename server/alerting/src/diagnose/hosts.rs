//! Finds the backend hosts behind an endpoint's failures.

use std::collections::BTreeMap;

use krakend_domain::IncidentCause;

use super::evidence::{CallFailure, FailureEvidence, FailureSource, host_cause};
use crate::BackendOutline;
use crate::classify::{Outcome, OutcomeCounts, Outcomes};
use crate::configuration::{host_name, pattern_key};
use crate::detect::Detection;

/// A host with less than this share of the worst host's failures only has its usual ones.
const MIN_RELATIVE_FAILURES: f64 = 0.5;
/// Two counts whose square roots are closer than this may differ by chance.
const CHANCE_DISTANCE: f64 = 1.5;

type HostCounts<'a> = BTreeMap<&'a str, u64>;

/// The failed calls that the nodes name a host for.
#[derive(Default)]
pub(super) struct HostFailures<'a>(BTreeMap<CallFailure, HostCounts<'a>>);

fn count_by_host<'a>(evidence: &[&'a FailureEvidence], wanted: CallFailure) -> HostCounts<'a> {
    let mut counts = HostCounts::new();
    for FailureEvidence { source, count, .. } in evidence {
        if let FailureSource::Call {
            host: Some(host),
            failure,
        } = source
            && *failure == wanted
        {
            *counts.entry(host_name(host)).or_default() += count;
        }
    }
    counts
}

impl<'a> HostFailures<'a> {
    pub fn add(&mut self, evidence: &[&'a FailureEvidence], failure: CallFailure) {
        for (host, count) in count_by_host(evidence, failure) {
            *self.0.entry(failure).or_default().entry(host).or_default() += count;
        }
    }

    /// The causes of one endpoint's failures. Other endpoints decide which replicas fail.
    pub fn causes(
        &self,
        evidence: &[&FailureEvidence],
        backends: &[BackendOutline],
        failure: CallFailure,
    ) -> Vec<IncidentCause> {
        let own = count_by_host(evidence, failure);
        let mut causes: Vec<IncidentCause> = Vec::new();
        for host in heaviest(&own) {
            let backend = backends
                .iter()
                .find(|backend| backend.hosts.iter().any(|replica| replica == host));
            let cause = match backend {
                Some(backend) => self
                    .of_replicas(backend, failure)
                    .unwrap_or_else(|| replicas_cause(backend, &own, failure)),
                None => host_cause(&[host], &failure.predicate(false)),
            };
            if !causes.contains(&cause) {
                causes.push(cause);
            }
        }
        causes
    }

    fn of_replicas(&self, backend: &BackendOutline, failure: CallFailure) -> Option<IncidentCause> {
        let counts = self.0.get(&failure)?;
        let has_failures = backend
            .hosts
            .iter()
            .any(|host| counts.contains_key(host.as_str()));
        has_failures.then(|| replicas_cause(backend, counts, failure))
    }

    /// The hosts of these backends that fail for other endpoints.
    pub fn worst_of(&self, backends: &[BackendOutline]) -> Option<IncidentCause> {
        backends.iter().find_map(|backend| {
            self.0
                .keys()
                .find_map(|failure| self.of_replicas(backend, *failure))
        })
    }
}

/// The hosts that fail about as often as the worst, which comes first.
fn heaviest<'a>(counts: &HostCounts<'a>) -> Vec<&'a str> {
    let highest = counts.values().copied().max().unwrap_or(0) as f64;
    let is_heavy = |count: f64| {
        count >= MIN_RELATIVE_FAILURES * highest || highest.sqrt() - count.sqrt() < CHANCE_DISTANCE
    };
    let mut hosts: Vec<_> = counts
        .keys()
        .copied()
        .filter(|host| is_heavy(counts[host] as f64))
        .collect();
    hosts.sort_by_key(|host| std::cmp::Reverse(counts[host]));
    hosts
}

/// The failing replicas of one backend are one cause. Without any counts, all are suspected.
fn replicas_cause(
    backend: &BackendOutline,
    counts: &HostCounts<'_>,
    failure: CallFailure,
) -> IncidentCause {
    let replicas = backend.hosts.iter().map(|host| {
        (
            host.as_str(),
            counts.get(host.as_str()).copied().unwrap_or(0),
        )
    });
    let hosts = heaviest(&replicas.collect());
    host_cause(&hosts, &failure.predicate(hosts.len() > 1))
}

/// Without evidence, the statistics of an endpoint's backends show which fails or is slow. If they
/// do not either, a single backend is the only candidate.
pub(super) fn from_statistics(
    detection: &Detection<'_>,
    backends: &[BackendOutline],
    failure: CallFailure,
) -> Option<IncidentCause> {
    let bad = match failure {
        CallFailure::Timeout | CallFailure::Abandoned => Outcomes::of(&[Outcome::Slow]),
        _ => Outcomes::SERVER_ERRORS,
    };
    let mut counts = HostCounts::new();
    for (name, history) in &detection.traffic.minutes.backends {
        let mut recent = OutcomeCounts::default();
        history
            .newest::<2>(&detection.traffic.minutes.span)
            .iter()
            .for_each(|minute| recent += minute);
        if recent.sum(bad) == 0 {
            continue;
        }
        let key = pattern_key(&name.url_pattern);
        for backend in backends
            .iter()
            .filter(|backend| backend.matches(&name.host, &key))
        {
            if name.host.starts_with('(') {
                counts.extend(
                    backend
                        .hosts
                        .iter()
                        .map(|host| (host.as_str(), recent.sum(bad))),
                );
            } else {
                counts.insert(host_name(&name.host), recent.sum(bad));
            }
        }
    }
    let worst = heaviest(&counts).first().copied();
    let backend = match (worst, backends) {
        (Some(worst), _) => backends
            .iter()
            .find(|backend| backend.hosts.iter().any(|host| host == worst)),
        (None, [only]) if !only.hosts.is_empty() => Some(only),
        (None, _) => None,
    };
    let Some(backend) = backend else {
        return Some(host_cause(&[worst?], &failure.predicate(false)));
    };
    let mut cause = replicas_cause(backend, &counts, failure);
    if cause.hosts.len() > 1 {
        cause.summary = format!("the backend at {} {}", cause.name, failure.predicate(false));
    }
    Some(cause)
}
