//! Measures, minute by minute, the requests that a fleet or a node leaves unserved without a 5xx response.

use super::FleetHealthCheck;
use super::recent_counts::{CountedSeries, FailureClass, RequestCounts};
use super::version_timeline::TOTAL;
use crate::incident::{NODE_REFUSING_KIND, REQUESTS_REFUSED_KIND};
use crate::series::{
    LIVE_WINDOW_MS, MINUTE_MS, NO_ROUTE, OTHER_SERIES, PackedWindow, SeriesKind, SeriesName,
    TieredWindowKey, WindowTier, align_down,
};
use crate::{Incident, IncidentStatus, IncidentSubject, Millis, NodeId};

/// A rejected handshake counts as a request that has neither a route nor a known method.
pub(super) const HANDSHAKES: SeriesName<'static> = (SeriesKind::Endpoint, NO_ROUTE, OTHER_SERIES);
const LISTENER_STATUSES: [u64; 2] = [400, 431];
/// The statuses of the listener, and of the router for a request without a route.
pub(super) const UNROUTED_STATUSES: [u64; 4] = [400, 404, 405, 431];
/// Scanners are refused at any time, so an incident opens only if hardly any other requests are left.
pub(super) const MIN_SHARE_TO_OPEN: f64 = 0.9;
pub(super) const MIN_SHARE_TO_STAY_OPEN: f64 = 0.5;
const MIN_REQUESTS: u64 = 20;
/// The usual traffic is that of the quietest of this many minutes before the refusals.
const STEADY_MINUTES: u64 = 3;
/// The served requests must have fallen by this factor.
pub(super) const SERVED_DROP_FACTOR: u64 = 5;
const MAX_BASELINE_AGE_MINUTES: u64 = 60;

/// The way in which requests go unserved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// Clients fail in their TLS handshake.
    Handshake,
    /// The listener rejects the requests, as for a missing PROXY protocol header or a head that is too large.
    BeforeRouting,
    /// The requests to an endpoint (path, method) get 4xx or a redirect.
    Status((String, String)),
    /// The clients of an endpoint give up before it responds.
    Abandoned((String, String)),
}

impl Refusal {
    /// Counts the refused requests as rejected, and those that went unserved in another way as failed.
    pub(super) fn counts_in(&self, window: &PackedWindow) -> RequestCounts {
        let class = FailureClass::Unfiltered;
        let counts_of = |name| CountedSeries { name, class }.counts_in(window);
        let (path, method) = match self {
            Self::Handshake => return among_all(window, counts_of(HANDSHAKES).rejected),
            Self::BeforeRouting => return unrouted_requests(window, &LISTENER_STATUSES),
            Self::Status(name) | Self::Abandoned(name) => name,
        };
        let it = counts_of((SeriesKind::Endpoint, path, method));
        let (rejected, failed) = match self {
            Self::Abandoned(_) => (it.abandoned, it.failed + it.rejected + it.redirected),
            _ => (it.rejected + it.redirected, it.failed + it.abandoned),
        };
        RequestCounts {
            total: it.total,
            rejected,
            failed,
            ..RequestCounts::default()
        }
    }
}

/// Counts the requests that reached no endpoint and got one of these statuses as rejected. Failed handshakes are not among them.
pub(super) fn unrouted_requests(window: &PackedWindow, statuses: &[u64]) -> RequestCounts {
    let unrouted = window.series().filter(|it| {
        it.kind == SeriesKind::Endpoint && it.first == NO_ROUTE && it.key() != HANDSHAKES
    });
    let rejected = unrouted.map(|series| {
        let counters = series.counters().filter(|it| statuses.contains(&it.0));
        counters.map(|it| it.1).sum::<u64>()
    });
    among_all(window, rejected.sum())
}

fn among_all(window: &PackedWindow, rejected: u64) -> RequestCounts {
    let totals = CountedSeries {
        name: TOTAL,
        class: FailureClass::Unfiltered,
    };
    RequestCounts {
        total: totals.counts_in(window).total.max(rejected),
        rejected,
        ..RequestCounts::default()
    }
}

/// One kind of refusal in the statistics of a node or, without one, of the fleet.
#[derive(Clone, Copy)]
pub(super) struct RefusalSeries<'a> {
    pub check: &'a FleetHealthCheck<'a>,
    pub node: Option<NodeId>,
    /// Counts a minute's requests, of which the refused ones are the rejected.
    pub counts_in: &'a dyn Fn(&PackedWindow) -> RequestCounts,
}

impl RefusalSeries<'_> {
    fn in_minute(&self, start: Millis) -> RequestCounts {
        let fleet = self.check.fleet;
        let key = match self.node {
            Some(id) => TieredWindowKey::for_node(WindowTier::NodeDetail, start, fleet, id),
            None => TieredWindowKey::for_fleet(WindowTier::FleetMinute, start, fleet),
        };
        let window = self.check.state.series(&key);
        window.map_or_else(Default::default, |it| (self.counts_in)(&it))
    }

    /// The minutes that begin at `from_ms` or later, newest first.
    fn minutes_from(&self, from_ms: Millis) -> impl Iterator<Item = RequestCounts> {
        let starts = self.check.minutes().take_while(move |it| *it >= from_ms);
        starts.map(|it| self.in_minute(it))
    }

    pub fn sum_from(&self, from_ms: Millis) -> RequestCounts {
        let mut sum = RequestCounts::default();
        self.minutes_from(from_ms).for_each(|it| sum += it);
        sum
    }

    /// Sums as many of the newest minutes as it takes to have `MIN_REQUESTS`.
    fn newest_counts(&self, from_ms: Millis) -> RequestCounts {
        let (mut counts, mut minutes) = (RequestCounts::default(), self.minutes_from(from_ms));
        while counts.total < MIN_REQUESTS
            && let Some(minute) = minutes.next()
        {
            counts += minute;
        }
        counts
    }

    /// The newest counts, if they keep the open incident active.
    pub fn continued_outage(&self, incident: &Incident) -> Option<RequestCounts> {
        let min_share = match incident.status {
            IncidentStatus::Active => MIN_SHARE_TO_STAY_OPEN,
            _ => MIN_SHARE_TO_OPEN,
        };
        Some(self.newest_counts(0)).filter(|it| it.rejected_share() >= min_share)
    }

    /// The newest counts from `from_ms` on, if nearly all requests are refused.
    pub fn outage(&self, from_ms: Millis) -> Option<RequestCounts> {
        Some(self.newest_counts(from_ms))
            .filter(|it| it.total >= MIN_REQUESTS && it.rejected_share() >= MIN_SHARE_TO_OPEN)
    }

    /// Like [`Self::outage`], if that is new.
    pub fn new_outage(&self, from_ms: Millis) -> Option<RequestCounts> {
        self.outage(from_ms)
            .filter(|_| self.have_refusals_risen(from_ms))
    }

    /// Whether a node's open incident is about these refusals. It shows that they hit real clients, which the fleet's minutes of a
    /// partial outage do not.
    pub fn began_on_one_node(&self) -> bool {
        let mut open = self.check.state.open_incidents().filter(|it| {
            it.key.kind == NODE_REFUSING_KIND && it.key.fleet.as_ref() == Some(self.check.fleet)
        });
        open.any(|it| {
            let IncidentSubject::Node(id) = it.key.subject else {
                return false;
            };
            let on_node = Self {
                node: Some(id),
                ..*self
            };
            let counts = on_node.in_minute(align_down(it.opened_ms - LIVE_WINDOW_MS, MINUTE_MS));
            counts.rejected_share() >= MIN_SHARE_TO_STAY_OPEN
        })
    }

    /// Whether clearly more requests are refused than in the last minutes in which most were not. A probe that always failed is all
    /// that is left when the clients pause.
    pub fn have_refusals_risen(&self, from_ms: Millis) -> bool {
        let starts = (1..=MAX_BASELINE_AGE_MINUTES)
            .map_while(|age| self.check.minute.checked_sub(age * MINUTE_MS));
        let healthy = starts
            .map(|it| self.in_minute(it))
            .filter(|it| it.total > 0 && it.rejected_share() < MIN_SHARE_TO_STAY_OPEN);
        let usual = healthy
            .take(STEADY_MINUTES as usize)
            .map(|it| it.rejected)
            .min();
        let newest = self.minutes_from(from_ms).take(2).map(|it| it.rejected);
        newest.max() >= usual.map(|it| 2 * it + self.check.limits.min_errors)
    }

    /// Whether the steady traffic from before the refusals is clearly missing.
    pub fn has_lost_served_requests(&self) -> bool {
        self.has_lost_served_requests_since(self.refusing_since(MIN_SHARE_TO_STAY_OPEN))
    }

    /// The successes per minute, or 0 if they were not steady. The minutes of an earlier lockout are left out.
    fn usual_successes_before(&self, onset_ms: Millis) -> u64 {
        let lockouts = self.check.state.incidents().filter(|it| {
            let is_own = match it.key.subject {
                IncidentSubject::Node(id) => {
                    it.key.kind == NODE_REFUSING_KIND && self.node == Some(id)
                }
                _ => it.key.kind == REQUESTS_REFUSED_KIND,
            };
            is_own && it.key.fleet.as_ref() == Some(self.check.fleet)
        });
        let lockouts: Vec<_> = lockouts.collect();
        let starts = (1..=MAX_BASELINE_AGE_MINUTES)
            .map(|age| onset_ms.saturating_sub(age * MINUTE_MS))
            .filter(|start| {
                !lockouts
                    .iter()
                    .any(|it| it.overlaps(&(*start..start + MINUTE_MS)))
            });
        let before = starts.take(STEADY_MINUTES as usize).map(|start| {
            let counts = self.in_minute(start);
            if counts.rejected_share() < MIN_SHARE_TO_STAY_OPEN {
                counts.successful()
            } else {
                0
            }
        });
        before.min().unwrap_or(0)
    }

    /// Whether the refusals have grown by at least half of the usual successes since these ended. A scan that outlasts the clients
    /// does not grow.
    pub fn have_refusals_replaced_successes(&self, onset_ms: Millis) -> bool {
        let usual = self.usual_successes_before(onset_ms);
        let starts = (onset_ms.saturating_sub(MINUTE_MS)..=self.check.minute).rev();
        let mut minutes = starts
            .step_by(MINUTE_MS as usize)
            .map(|it| self.in_minute(it));
        let last_served = minutes.find(|it| 10 * it.successful() >= 9 * usual);
        let newest = self.minutes_from(0).take(2).map(|it| it.rejected).max();
        newest >= Some(last_served.map_or(0, |it| it.rejected) + usual / 2)
    }

    /// Whether the incident can be about these refusals: they were nearly all requests when it opened, or a minority before it.
    pub fn can_explain(&self, incident: &Incident) -> bool {
        let start = align_down(incident.opened_ms.saturating_sub(LIVE_WINDOW_MS), MINUTE_MS);
        let mut counts = self.in_minute(start);
        counts += self.in_minute(start + MINUTE_MS);
        counts.rejected_share() >= MIN_SHARE_TO_OPEN
            || self
                .in_minute(align_down(incident.started_ms, MINUTE_MS).saturating_sub(MINUTE_MS))
                .rejected_share()
                < MIN_SHARE_TO_STAY_OPEN
    }

    pub fn has_lost_served_requests_since(&self, onset_ms: Millis) -> bool {
        let since_ms = self.refusing_since(MIN_SHARE_TO_OPEN);
        let actual = self.sum_from(since_ms).successful();
        // The samples of the newest step are still due.
        let sampled_ms = (self.check.now - since_ms).saturating_sub(LIVE_WINDOW_MS);
        let expected = self.usual_successes_before(onset_ms) * sampled_ms / MINUTE_MS;
        expected >= (SERVED_DROP_FACTOR * actual).max(2 * self.check.limits.min_errors)
    }

    /// The start of the latest run of minutes in which at least this share of the requests was refused.
    pub fn refusing_since(&self, share: f64) -> Millis {
        let minutes = self.check.minutes().map(|it| (it, self.in_minute(it)));
        let refusing = minutes
            .filter(|it| it.1.total > 0)
            .take_while(|it| it.1.rejected_share() >= share);
        refusing.last().map_or(self.check.minute, |it| it.0)
    }
}

/// When the last of these incidents recovered, or `None` while one is active. What they reported must not open another.
pub(super) fn last_recovery_ms<'a>(
    incidents: impl IntoIterator<Item = Option<&'a Incident>>,
) -> Option<Millis> {
    let mut incidents = incidents.into_iter().flatten();
    incidents.try_fold(0, |last_ms, it| Some(it.recovered_ms()?.max(last_ms)))
}
