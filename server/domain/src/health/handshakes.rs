//! Finds a fleet or a node whose clients fail in their TLS handshake although no version is to blame, as after a renewal that lacks
//! the intermediate certificate.

use std::ops::Range;

use super::failures::MAX_FINDINGS_PER_KIND;
use super::recent_counts::{CountedSeries, FailureClass, RequestCounts, sum};
use super::version_timeline::TOTAL;
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::series::{
    LIVE_WINDOW_MS, MINUTE_MS, NO_ROUTE, OTHER_SERIES, SeriesKind, SeriesName, TieredWindowKey,
    WindowTier,
};
use crate::{
    Incident, IncidentSeverity, IncidentStatus, Millis, NODE_NOT_SERVING_KIND, NodeId, NodeRecord,
};

/// A rejected handshake counts as a request that has neither a route nor a known method.
pub(super) const HANDSHAKES: SeriesName<'static> = (SeriesKind::Endpoint, NO_ROUTE, OTHER_SERIES);
/// Scanners fail in their handshakes at any time, so an incident opens only if hardly any other requests are left.
const MIN_SHARE_TO_OPEN: f64 = 0.9;
const MIN_SHARE_TO_STAY_OPEN: f64 = 0.5;
const MIN_REQUESTS: u64 = 20;
/// The usual traffic is that of the quietest of this many minutes before the failures.
const STEADY_MINUTES: u64 = 3;
/// The admitted requests must have fallen by this factor.
const ADMITTED_DROP_FACTOR: u64 = 5;
const MAX_BASELINE_AGE_MINUTES: u64 = 60;
/// Within this time of a version that changes the listener, the rule about 4xx responses reports the failures together with their version.
const VERSION_RULE_DELAY_MS: u64 = 2 * MINUTE_MS;
/// The failures continue an incident about an invalid certificate, or about the whole fleet, that ended at most this long ago.
const MAX_CONTINUATION_GAP_MS: u64 = 5 * MINUTE_MS;

/// Whose handshakes are judged.
#[derive(Clone, Copy)]
enum Scope<'a> {
    Fleet,
    Node(&'a NodeRecord),
}

impl FleetHealthCheck<'_> {
    pub(super) fn check_fleet_handshakes(&self) -> Option<HealthFinding> {
        self.check_handshakes(Scope::Fleet)
    }

    pub(super) fn check_node_handshakes(&self, out: &mut Vec<HealthFinding>) {
        let has_incident = |node: &NodeRecord| {
            let symptom = symptom(Scope::Node(node), RequestCounts::default());
            self.latest_incident(&symptom)
                .is_some_and(|it| it.is_open())
        };
        // A node's totals are much cheaper to read than its series of handshakes.
        let rejects_most = |node: &NodeRecord| {
            let minutes = self.minutes().map(|it| self.node_totals(node.id, it));
            newest_counts(minutes).rejected_share() >= MIN_SHARE_TO_OPEN
        };
        let (open, others): (Vec<_>, Vec<_>) =
            (self.state.undrained_nodes(self.fleet)).partition(|it| has_incident(it));
        let suspects = others
            .into_iter()
            .filter(|it| rejects_most(it))
            .take(MAX_FINDINGS_PER_KIND);
        let findings = (open.into_iter().chain(suspects))
            .filter_map(|it| self.check_handshakes(Scope::Node(it)));
        out.extend(findings.take(MAX_FINDINGS_PER_KIND));
    }

    fn check_handshakes(&self, scope: Scope<'_>) -> Option<HealthFinding> {
        self.limits.individual_error_rate.filter(|it| *it > 0.0)?;
        let latest_of = |scope| self.latest_incident(&symptom(scope, RequestCounts::default()));
        let latest = latest_of(scope);
        let counts_from = |from_ms| {
            let minutes = self.minutes().take_while(|it| *it >= from_ms);
            newest_counts(minutes.map(|it| self.handshakes_in_minute(scope, it)))
        };
        if let Some(incident) = latest.filter(|it| it.is_open() && it.version.is_none()) {
            let min_share = match incident.status {
                IncidentStatus::Active => MIN_SHARE_TO_STAY_OPEN,
                _ => MIN_SHARE_TO_OPEN,
            };
            let counts = counts_from(0);
            let finding = self.finding(incident.started_ms, None, symptom(scope, counts));
            return (counts.rejected_share() >= min_share).then_some(finding);
        }
        let period = self.now.saturating_sub(MAX_CONTINUATION_GAP_MS)..Millis::MAX;
        let since_ms = self.failing_since(scope, MIN_SHARE_TO_STAY_OPEN);
        let fleet_incident = latest_of(Scope::Fleet)
            .filter(|it| matches!(scope, Scope::Node(_)) && it.overlaps(&period));
        let outage = (self
            .state
            .certificate_outages(self.fleet, period.clone())
            .next())
        .filter(|_| !self.had_only_older_expiry(since_ms));
        // The failures that another incident has reported must not open this one.
        let mut others = [
            latest,
            outage,
            fleet_incident,
            self.missing_gateway(scope, &period),
        ]
        .into_iter()
        .flatten();
        let from_ms = others.try_fold(0, |from_ms, it| Some(it.recovered_ms()?.max(from_ms)))?;
        let counts = counts_from(from_ms);
        if counts.total < MIN_REQUESTS
            || counts.rejected_share() < MIN_SHARE_TO_OPEN
            || !self.have_failures_risen(scope, from_ms)
        {
            return None;
        }
        let is_continuation = outage.or(fleet_incident).is_some();
        let has_lost_clients = is_continuation || self.has_lost_admitted_requests(scope, since_ms);
        let is_reported = match scope {
            Scope::Fleet => has_lost_clients && (is_continuation || !self.has_new_listener()),
            Scope::Node(node) => self.differs_from_peers(node, from_ms, has_lost_clients),
        };
        let since_ms = if is_continuation { from_ms } else { since_ms };
        is_reported.then(|| self.finding(since_ms, None, symptom(scope, counts)))
    }

    /// The incident about nodes that serve no version. They have no certificate, so all their handshakes fail.
    fn missing_gateway(&self, scope: Scope<'_>, period: &Range<Millis>) -> Option<&Incident> {
        let mut incidents = self.state.incidents().map(AsRef::as_ref);
        let incident = incidents.find(|it: &&Incident| {
            it.key.kind == NODE_NOT_SERVING_KIND && it.key.fleet.as_ref() == Some(self.fleet)
        })?;
        let covers_scope = match scope {
            Scope::Fleet => incident.severity == IncidentSeverity::Critical,
            Scope::Node(node) => node.refusal.is_some() || incident.recovered_ms().is_some(),
        };
        (covers_scope && incident.overlaps(period)).then_some(incident)
    }

    /// Whether a node with the same version admits its clients. A node that has lost none, such as a new one, must also reject about as
    /// many requests as that peer admits, or a probe would be enough.
    fn differs_from_peers(
        &self,
        node: &NodeRecord,
        from_ms: Millis,
        has_lost_clients: bool,
    ) -> bool {
        let since_ms = self
            .failing_since(Scope::Node(node), MIN_SHARE_TO_OPEN)
            .max(from_ms);
        let totals_of = |id| {
            let minutes = self.minutes().take_while(|it| *it >= since_ms);
            sum(minutes
                .map(|it| self.node_totals(id, it))
                .collect::<Vec<_>>()
                .iter())
        };
        let own = totals_of(node.id);
        let version = |it: &NodeRecord| it.applied.as_ref().map(|it| it.number);
        let peers = self.state.undrained_nodes(self.fleet);
        let mut healthy = (peers.filter(|it| version(it) == version(node)))
            .map(|it| totals_of(it.id))
            .filter(|it| {
                admitted(*it) >= 2 * self.limits.min_errors
                    && it.rejected_share() < MIN_SHARE_TO_STAY_OPEN
            });
        let lacks_share_of = |peer: RequestCounts| {
            ADMITTED_DROP_FACTOR * admitted(own) <= admitted(peer)
                && own.rejected >= admitted(peer) / 2 + 2 * peer.rejected
        };
        !self.is_explained_by_rollout(node)
            && healthy.any(|it| has_lost_clients || lacks_share_of(it))
    }

    /// Whether clearly more handshakes fail than in the last minutes in which most requests were admitted. A probe that always failed
    /// is all that is left when the clients pause.
    fn have_failures_risen(&self, scope: Scope<'_>, from_ms: Millis) -> bool {
        let starts = (1..=MAX_BASELINE_AGE_MINUTES)
            .map_while(|age| self.minute.checked_sub(age * MINUTE_MS));
        let healthy = starts
            .map(|it| self.handshakes_in_minute(scope, it))
            .filter(|it| it.total > 0 && it.rejected_share() < MIN_SHARE_TO_STAY_OPEN);
        let usual = healthy
            .take(STEADY_MINUTES as usize)
            .map(|it| it.rejected)
            .min();
        let newest = self
            .minutes()
            .take(2)
            .filter(|it| *it >= from_ms)
            .map(|it| self.handshakes_in_minute(scope, it).rejected);
        newest.max() >= usual.map(|it| 2 * it + self.limits.min_errors)
    }

    fn has_new_listener(&self) -> bool {
        let is_recent = |time_ms: Millis| self.now < time_ms + VERSION_RULE_DELAY_MS;
        let versions = self
            .state
            .versions(self.fleet)
            .filter(|it| self.was_served(it));
        // A staged version switches its last nodes long after its publication.
        let recent = versions
            .enumerate()
            .take_while(|(index, it)| *index == 0 || is_recent(it.published_ms));
        self.last_switch_ms.is_some_and(is_recent)
            && recent
                .last()
                .is_some_and(|(_, it)| self.has_listener_changed_since(it.number))
    }

    /// Whether this version or a later one may have changed which handshakes succeed, so that a rollback can help.
    pub(super) fn has_listener_changed_since(&self, number: u64) -> bool {
        let replaced = self
            .state
            .version(self.fleet, self.state.replaced_version(self.fleet, number));
        let versions = replaced.zip(self.served_versions().pop());
        versions.is_some_and(|(old, new)| (self.listeners_differ)(old, new))
    }

    /// Whether the steady traffic from before `onset_ms` is clearly missing.
    fn has_lost_admitted_requests(&self, scope: Scope<'_>, onset_ms: Millis) -> bool {
        let before = (1..=STEADY_MINUTES)
            .map(|age| self.handshakes_in_minute(scope, onset_ms.saturating_sub(age * MINUTE_MS)));
        let before = before.map(|it| {
            if it.rejected_share() < MIN_SHARE_TO_STAY_OPEN {
                admitted(it)
            } else {
                0
            }
        });
        let since_ms = self.failing_since(scope, MIN_SHARE_TO_OPEN);
        let minutes = self.minutes().take_while(|it| *it >= since_ms);
        let actual: u64 = minutes
            .map(|it| admitted(self.handshakes_in_minute(scope, it)))
            .sum();
        // The samples of the newest step are still due.
        let sampled_ms = (self.now - since_ms).saturating_sub(LIVE_WINDOW_MS);
        let expected = before.min().unwrap_or(0) * sampled_ms / MINUTE_MS;
        expected >= (ADMITTED_DROP_FACTOR * actual).max(2 * self.limits.min_errors)
    }

    fn node_totals(&self, id: NodeId, start: Millis) -> RequestCounts {
        let key = TieredWindowKey::for_node(WindowTier::NodeMinute, start, self.fleet, id);
        let [totals] = self.counts_in_window(&key, [TOTAL]);
        totals
    }

    fn counts_in_window<const N: usize>(
        &self,
        key: &TieredWindowKey,
        names: [SeriesName<'_>; N],
    ) -> [RequestCounts; N] {
        let (window, class) = (self.state.series(key), FailureClass::ServerError);
        names.map(|name| {
            (window.as_ref()).map_or_else(Default::default, |it| {
                CountedSeries { name, class }.counts_in(it)
            })
        })
    }

    /// All requests, of which the failed handshakes are the rejected ones.
    fn handshakes_in_minute(&self, scope: Scope<'_>, start: Millis) -> RequestCounts {
        let key = match scope {
            Scope::Fleet => TieredWindowKey::for_fleet(WindowTier::FleetMinute, start, self.fleet),
            Scope::Node(node) => {
                TieredWindowKey::for_node(WindowTier::NodeDetail, start, self.fleet, node.id)
            }
        };
        let [all, handshakes] = self.counts_in_window(&key, [TOTAL, HANDSHAKES]);
        RequestCounts {
            total: all.total.max(handshakes.rejected),
            rejected: handshakes.rejected,
            ..RequestCounts::default()
        }
    }

    /// The start of the latest run of minutes in which at least this share of the requests failed in their handshake.
    fn failing_since(&self, scope: Scope<'_>, share: f64) -> Millis {
        let minutes = self
            .minutes()
            .map(|it| (it, self.handshakes_in_minute(scope, it)));
        let failing = minutes
            .filter(|it| it.1.total > 0)
            .take_while(|it| it.1.rejected_share() >= share);
        failing.last().map_or(self.minute, |it| it.0)
    }
}

fn admitted(counts: RequestCounts) -> u64 {
    counts.total - counts.rejected
}

/// Sums as many of the newest minutes as it takes to have `MIN_REQUESTS`.
fn newest_counts(mut minutes: impl Iterator<Item = RequestCounts>) -> RequestCounts {
    let mut counts = RequestCounts::default();
    while counts.total < MIN_REQUESTS
        && let Some(minute) = minutes.next()
    {
        counts += minute;
    }
    counts
}

fn symptom(scope: Scope<'_>, counts: RequestCounts) -> HealthSymptom {
    let (requests, rejected) = (counts.total, counts.rejected);
    match scope {
        Scope::Fleet => HealthSymptom::Rejected {
            fleet_wide: true,
            endpoint: Some((HANDSHAKES.1.to_owned(), HANDSHAKES.2.to_owned())),
            requests,
            rejected,
        },
        Scope::Node(node) => HealthSymptom::NodeHandshakes {
            id: node.id,
            requests,
            rejected,
        },
    }
}
