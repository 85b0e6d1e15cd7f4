//! Finds the nodes that leave requests unserved without a 5xx response while other nodes serve them, as with a wrong certificate or
//! an unreachable key server on one machine.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::failures::MAX_FINDINGS_PER_KIND;
use super::recent_counts::{CountedSeries, FailureClass, RequestCounts};
use super::refusals::{
    MIN_SHARE_TO_OPEN, MIN_SHARE_TO_STAY_OPEN, Refusal, RefusalSeries, SERVED_DROP_FACTOR,
    last_recovery_ms,
};
use super::version_timeline::TOTAL;
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::incident::{NODE_HANGING_KIND, NODE_REFUSING_KIND};
use crate::series::{MINUTE_MS, PackedWindow, SeriesKind, TieredWindowKey, WindowTier};
use crate::{IncidentSubject, Millis, NodeId, NodeRecord};

/// So many of a node's endpoints are examined, those with the most unserved requests first.
const MAX_ENDPOINTS: usize = 10;

impl FleetHealthCheck<'_> {
    pub(super) fn check_refusing_nodes(&self, out: &mut Vec<HealthFinding>) {
        if self.limits.individual_error_rate.is_none_or(|it| it <= 0.0) {
            return;
        }
        for node in self.suspected_nodes() {
            let refusals = [Refusal::Handshake, Refusal::BeforeRouting]
                .into_iter()
                .chain(self.endpoint_refusals(node.id));
            let mut findings: Vec<HealthFinding> = Vec::new();
            for finding in refusals.filter_map(|it| self.check_refusal(node, &it)) {
                let key = finding.symptom.incident_key(self.fleet);
                if findings
                    .iter()
                    .all(|it| it.symptom.incident_key(self.fleet) != key)
                {
                    findings.push(finding);
                }
            }
            out.extend(findings);
        }
    }

    /// The nodes with an open incident, and those with the largest share of unserved requests. A node's totals are much cheaper to read
    /// than its endpoints.
    fn suspected_nodes(&self) -> Vec<&NodeRecord> {
        let open = self
            .state
            .open_incidents()
            .filter(|it| [NODE_REFUSING_KIND, NODE_HANGING_KIND].contains(&it.key.kind.as_str()));
        let open: Vec<_> = open.map(|it| &it.key.subject).collect();
        let totals = CountedSeries {
            name: TOTAL,
            class: FailureClass::ServerError,
        };
        let nodes = self.state.undrained_nodes(self.fleet).filter_map(|node| {
            let mut counts = RequestCounts::default();
            self.newest_windows(WindowTier::NodeMinute, node.id)
                .for_each(|it| counts += totals.counts_in(&it));
            let unserved = counts.rejected + counts.redirected + counts.abandoned;
            let is_open = open.contains(&&IncidentSubject::Node(node.id));
            (is_open || unserved >= self.limits.min_errors)
                .then(|| ((is_open, 1_000 * unserved / counts.total.max(1)), node))
        });
        let mut nodes: Vec<_> = nodes.collect();
        nodes.sort_by_key(|it| Reverse(it.0));
        nodes
            .into_iter()
            .take(MAX_FINDINGS_PER_KIND)
            .map(|it| it.1)
            .collect()
    }

    /// The node's current and previous minute.
    fn newest_windows(&self, tier: WindowTier, id: NodeId) -> impl Iterator<Item = PackedWindow> {
        let keys = self
            .minutes()
            .take(2)
            .map(move |it| TieredWindowKey::for_node(tier, it, self.fleet, id));
        keys.filter_map(|it| self.state.series(&it))
    }

    /// The ways in which the node leaves most requests to an endpoint unserved.
    fn endpoint_refusals(&self, id: NodeId) -> Vec<Refusal> {
        let mut unserved = BTreeMap::<_, u64>::new();
        for window in self.newest_windows(WindowTier::NodeDetail, id) {
            for series in window
                .series()
                .filter(|it| it.kind == SeriesKind::Endpoint && !it.first.starts_with('('))
            {
                let counts = RequestCounts::from_series(&series);
                let name = || (series.first.to_owned(), series.second.to_owned());
                let refused = counts.rejected + counts.redirected;
                if 2 * refused >= counts.total {
                    *unserved.entry(Refusal::Status(name())).or_default() += refused;
                } else if 2 * counts.abandoned >= counts.total {
                    *unserved.entry(Refusal::Abandoned(name())).or_default() += counts.abandoned;
                }
            }
        }
        let mut unserved: Vec<_> = unserved.into_iter().collect();
        unserved.sort_by_key(|it| Reverse(it.1));
        unserved
            .into_iter()
            .take(MAX_ENDPOINTS)
            .map(|it| it.0)
            .collect()
    }

    fn check_refusal(&self, node: &NodeRecord, refusal: &Refusal) -> Option<HealthFinding> {
        let series = RefusalSeries {
            check: self,
            node: Some(node.id),
            counts_in: &|it| refusal.counts_in(it),
        };
        let symptom = |counts: RequestCounts| HealthSymptom::NodeRefusal {
            id: node.id,
            refusal: refusal.clone(),
            requests: counts.total,
            refused: counts.rejected,
        };
        let latest = self.latest_incident(&symptom(RequestCounts::default()));
        let previous_minute = self.minute.saturating_sub(MINUTE_MS);
        if let Some(open) = latest.filter(|it| it.is_open()) {
            let counts = series.continued_outage(open)?;
            // An endpoint that no node serves, such as one that always redirects, says nothing about this node. Requests that every
            // listener rejects stay with it until the fleet's incident is open.
            let is_fleet_refusing = || {
                (self.recent_lockouts(open.started_ms).requests_refused)
                    .is_some_and(|it| it.recovered_ms().is_none())
            };
            let is_own = self.serving_peers(series, previous_minute).next().is_some()
                || (matches!(refusal, Refusal::Handshake | Refusal::BeforeRouting)
                    && !is_fleet_refusing());
            return is_own.then(|| self.finding(open.started_ms, None, symptom(counts)));
        }
        let since_ms = series.refusing_since(MIN_SHARE_TO_STAY_OPEN);
        let (from_ms, is_continuation) = if *refusal == Refusal::Handshake {
            let it = self.recent_lockouts(since_ms);
            let not_serving =
                (it.not_serving).filter(|it| node.refusal.is_some() || it.recovered_ms().is_some());
            let from_ms = last_recovery_ms([
                latest,
                it.invalid_certificate,
                it.requests_refused,
                not_serving,
            ])?;
            (
                from_ms,
                it.invalid_certificate.or(it.requests_refused).is_some(),
            )
        } else {
            (last_recovery_ms([latest])?, false)
        };
        let counts = series.new_outage(from_ms)?;
        let compared_ms = series
            .refusing_since(MIN_SHARE_TO_OPEN)
            .max(from_ms)
            .max(previous_minute);
        let own = series.sum_from(compared_ms);
        let has_lost_clients = is_continuation || series.has_lost_served_requests();
        // A node that has lost no clients, such as a new one, must refuse about as many as a peer serves, or a probe would be enough.
        let lacks_share_of = |peer: RequestCounts| {
            SERVED_DROP_FACTOR * own.successful() <= peer.successful()
                && own.rejected >= peer.successful() / 2 + 2 * peer.rejected
        };
        let version = |it: &NodeRecord| it.applied.as_ref().map(|it| it.number);
        let differs = self
            .serving_peers(series, compared_ms)
            .any(|(peer, counts)| {
                version(peer) == version(node)
                    && counts.successful() >= 2 * self.limits.min_errors
                    && (has_lost_clients || lacks_share_of(counts))
            });
        (differs && !self.is_explained_by_rollout(node))
            .then(|| self.finding(since_ms.max(from_ms), None, symptom(counts)))
    }

    /// The other nodes that served most of these requests from `from_ms` on.
    fn serving_peers<'s>(
        &'s self,
        series: RefusalSeries<'s>,
        from_ms: Millis,
    ) -> impl Iterator<Item = (&'s NodeRecord, RequestCounts)> {
        let counts_of = move |node| RefusalSeries { node, ..series }.sum_from(from_ms);
        // The fleet's counts spare a search of all nodes for an endpoint that none serves.
        let is_served = counts_of(None).successful() > counts_of(series.node).successful();
        let peers = self
            .state
            .undrained_nodes(self.fleet)
            .take_while(move |_| is_served);
        let peers = peers
            .filter(move |it| Some(it.id) != series.node)
            .map(move |it| (it, counts_of(Some(it.id))));
        peers.filter(|it| 2 * it.1.successful() > it.1.total)
    }
}
