//! Finds when failures began, and whether they began with a version.

use super::live_onset::{
    LiveOnset, MIN_EXPECTED_FAILURES, MIN_HEALTHY_SERVICE_MS, last_pause, newest_error_rate,
};
use super::recent_counts::{CountedSeries, ENOUGH_REQUESTS, FailureClass, RequestCounts};
use std::collections::{BTreeMap, BTreeSet};

use super::version_timeline::TOTAL;
use super::{FleetHealthCheck, HealthFinding, HealthSymptom};
use crate::series::{
    LIVE_WINDOW_MS, MINUTE_MS, SeriesKind, TieredWindowKey, WindowTier, align_down,
};
use crate::{EventKind, IncidentSubject, Millis, NodeId, NodeState, VersionRecord};

/// How many minutes to look back for the start of failures, and for the traffic before a version.
pub(super) const MAX_LOOKBACK_MINUTES: u64 = 60;
/// Failures that begin later than this after a publication have another cause, even if no request came in between.
pub(super) const MAX_ONSET_DELAY_MS: u64 = 10 * MINUTE_MS;
const MAX_STRAY_ERRORS: u64 = 2;

/// The start of one series' failures.
pub(super) struct FailureOnset<'a> {
    pub series: CountedSeries<'a>,
    /// The error rate from which the series counts as failing.
    pub limit: f64,
    pub since_ms: Millis,
    pub detected_ms: Millis,
    /// Earlier minutes belong to the previous incident with this identity.
    pub earliest_ms: Millis,
    /// The series' recent counts.
    pub counts: RequestCounts,
    pub has_open_incident: bool,
}

impl FleetHealthCheck<'_> {
    pub(super) fn counts_in_minute(
        &self,
        series: CountedSeries<'_>,
        start: Millis,
    ) -> RequestCounts {
        let key = TieredWindowKey::for_fleet(WindowTier::FleetMinute, start, self.fleet);
        let window = self.state.series(&key);
        window.map_or_else(Default::default, |it| series.counts_in(&it))
    }

    /// The series' minutes that have requests, from `newest` backwards.
    pub(super) fn minutes_with_requests(
        &self,
        series: CountedSeries<'_>,
        newest: Millis,
    ) -> impl Iterator<Item = (Millis, RequestCounts)> {
        let starts =
            (0..MAX_LOOKBACK_MINUTES).map_while(move |age| newest.checked_sub(age * MINUTE_MS));
        starts
            .map(move |start| (start, self.counts_in_minute(series, start)))
            .filter(|(_, it)| it.total > 0)
    }

    /// The first whole minute after the last ended incident of this symptom, or 0.
    pub(super) fn minute_after_previous_incident(&self, symptom: &HealthSymptom) -> Millis {
        let key = symptom.incident_key(self.fleet);
        let ended_ms = self
            .state
            .incidents()
            .filter(|it| it.key == key)
            .find_map(|it| it.ended_ms());
        ended_ms.map_or(0, |it| it.next_multiple_of(MINUTE_MS))
    }

    /// Returns the start of the latest run of minutes in which the series' error rate reached `limit`, without the stray errors
    /// before it.
    pub(super) fn onset_ms(
        &self,
        series: CountedSeries<'_>,
        limit: f64,
        earliest_ms: Millis,
    ) -> Millis {
        let minutes = self
            .minutes_with_requests(series, self.minute)
            .take_while(|it| it.0 >= earliest_ms);
        let failing = minutes
            .skip_while(|(_, it)| it.error_rate() < limit)
            .take_while(|(_, it)| it.error_rate() >= limit);
        let mut failing: Vec<_> = failing.collect();
        // An outage that has just begun shows its rate only in the steps.
        let newest_rate = self.live.map_or(0.0, |it| {
            newest_error_rate(it, series, MAX_STRAY_ERRORS + 1)
        });
        let rates = failing.iter().map(|it| it.1.error_rate());
        let outage_rate = rates.fold(newest_rate, f64::max);
        while failing.len() > 1
            && (failing.pop_if(|it| are_stray_errors(it.1, outage_rate))).is_some()
        {}
        failing.last().map_or(self.minute, |it| it.0)
    }

    /// The version that introduced the failures: they began right after its publication, and were far rarer before it. `blamed`
    /// has the versions that introduced other failures of this fleet.
    pub(super) fn introducing_version(
        &self,
        onset: &FailureOnset<'_>,
        blamed: &BTreeSet<u64>,
    ) -> Option<u64> {
        let mut versions = self
            .state
            .versions(self.fleet)
            .filter(|it| self.was_served(it));
        let version = versions.find(|it| {
            it.published_ms <= onset.detected_ms
                && align_down(it.published_ms, MINUTE_MS) <= onset.since_ms
                && !self
                    .live_onset(onset, it)
                    .is_some_and(|it| it.failed_before())
        })?;
        // A backend gets no calls under a version that does not use it, so its failures may have skipped that version.
        let was_replaced = self
            .served_before(u64::MAX)
            .any(|it| it.number > version.number && it.published_ms <= onset.detected_ms);
        let version =
            self.first_untested_change(onset.series, self.first_in_quick_succession(version));
        if onset.series.name.0 == SeriesKind::Backend
            && was_replaced
            && !blamed.contains(&version.number)
        {
            return None;
        }
        let previous = self.served_before(version.number).next()?;
        let published = align_down(version.published_ms, MINUTE_MS);
        // Only the leader has the ten-second statistics, and not for long. Its decision about an open incident must stand.
        let has_live = self
            .live
            .is_some_and(|it| it.complete_from_ms() <= published);
        let has_earlier_steps = self.live.is_some_and(|it| {
            it.complete_from_ms() + MIN_HEALTHY_SERVICE_MS <= version.published_ms
        });
        if (onset.has_open_incident && !(has_live && has_earlier_steps))
            || onset.since_ms - published > MAX_ONSET_DELAY_MS
            || self.served_well_at_first(onset, version)
            || self.failed_without_version(onset, version)
            || self.replaced_another_outage(onset.series, version, blamed)
            || self.ended_lockout(version)
            || (!has_live && self.totals_were_healthy_at_first(onset, version))
        {
            return None;
        }
        let mut minutes_between =
            (published + MINUTE_MS..onset.since_ms).step_by(MINUTE_MS as usize);
        if minutes_between.any(|start| {
            self.counts_in_minute(onset.series, start).successful() >= self.limits.min_errors.max(1)
        }) {
            return None;
        }
        let mut before = RequestCounts::default();
        let earlier = self.minutes_with_requests(onset.series, published.checked_sub(MINUTE_MS)?);
        for (_, counts) in earlier.take_while(|it| it.0 >= onset.earliest_ms) {
            before += counts;
            if before.total >= ENOUGH_REQUESTS && before.total as f64 * onset.limit >= 10.0 {
                break;
            }
        }
        let is_introduced = match (before.total, onset.series.name.0) {
            (1.., _) => {
                let rate = onset.counts.error_rate();
                (before.error_rate() < onset.limit && rate >= 2.0 * before.error_rate())
                    || are_stray_errors(before, rate)
            }
            // No whole minute has passed since the previous incident, or since the first request.
            (0, _)
                if version.published_ms + MINUTE_MS >= onset.earliest_ms
                    && self
                        .live_onset(onset, version)
                        .is_some_and(|it| it.succeeded_before()) =>
            {
                true
            }
            (0, SeriesKind::Endpoint) => self.lacks_endpoint(previous, onset.series.name),
            // A backend without earlier calls may be new, or may have been broken unnoticed.
            (0, _) => blamed.contains(&version.number),
        };
        is_introduced.then_some(version.number)
    }

    /// Gives the fleet's finding the version of the other findings, where the totals alone do not show it.
    pub(super) fn align_fleet_version(&self, findings: &mut [HealthFinding]) {
        let Some((fleet, others)) = findings.split_first_mut() else {
            return;
        };
        let HealthSymptom::Fleet { worst, .. } = &fleet.symptom else {
            return;
        };
        let is_repaired = |number| self.state.is_repaired(self.fleet, number);
        let open = self
            .latest_incident(&fleet.symptom)
            .filter(|it| it.is_open());
        let detected_ms = open.map_or(self.now, |it| it.opened_ms);
        fleet.version = match fleet.version {
            // In a quiet fleet, an earlier version's failures can hide that the totals got worse with a later one.
            Some(own) => {
                let is_undone =
                    is_repaired(own) || !self.state.version_status(self.fleet, own).is_accepted();
                let candidates = others.iter().filter_map(|it| it.version).chain([own]);
                if is_undone {
                    candidates.filter(|it| !is_repaired(*it)).max()
                } else {
                    Some(own)
                }
            }
            // Timeouts show late, and the totals look healthy until then.
            None => others.iter().find_map(|it| match &it.symptom {
                HealthSymptom::Endpoint { name, .. }
                    if Some(name) == worst.as_ref()
                        && it.since_ms.abs_diff(fleet.since_ms) <= MINUTE_MS =>
                {
                    it.version.filter(|number| {
                        let version = self.state.version(self.fleet, *number);
                        version.is_some_and(|it| it.published_ms < detected_ms)
                    })
                }
                _ => None,
            }),
        };
    }

    pub(super) fn served_before(&self, number: u64) -> impl Iterator<Item = &VersionRecord> {
        let earlier = self
            .state
            .versions(self.fleet)
            .skip_while(move |it| it.number >= number);
        earlier.map(AsRef::as_ref).filter(|it| self.was_served(it))
    }

    /// The statistics cannot tell versions apart that came within one step. The first is blamed, because its rollback undoes all of
    /// them, whereas a later one may be the repair. A fleet's first version is never blamed.
    pub(super) fn first_in_quick_succession<'s>(
        &'s self,
        mut version: &'s VersionRecord,
    ) -> &'s VersionRecord {
        let mut earlier = self.served_before(version.number).peekable();
        while let Some(previous) = earlier.next()
            && previous.published_ms + LIVE_WINDOW_MS > version.published_ms
            && earlier.peek().is_some()
        {
            version = previous;
        }
        version
    }

    /// Whether the version may only have changed how requests fail, as a shorter timeout does for an endpoint that hangs, or under
    /// which name, as a renamed path parameter does.
    fn replaced_another_outage(
        &self,
        series: CountedSeries<'_>,
        version: &VersionRecord,
        blamed: &BTreeSet<u64>,
    ) -> bool {
        let (kind, own_path, own_method) = series.name;
        let mut incidents = self.state.incidents().filter(|it| {
            it.key.fleet.as_ref() == Some(self.fleet) && it.was_open_at(version.published_ms)
        });
        incidents.any(|it| {
            // A version that turns incomplete responses into errors has made things worse.
            let class = FailureClass::of_endpoint_incident(&it.key.kind);
            let Some(class) =
                class.filter(|it| *it != FailureClass::Incomplete || *it == series.class)
            else {
                return false;
            };
            match &it.key.subject {
                IncidentSubject::Endpoint { method, path } if kind == SeriesKind::Endpoint => {
                    method == own_method
                        && is_same_route(path, own_path)
                        && (class != series.class || path != own_path)
                }
                _ => class != series.class && !blamed.contains(&version.number),
            }
        })
    }

    fn live_onset(&self, onset: &FailureOnset<'_>, version: &VersionRecord) -> Option<LiveOnset> {
        let (limit, rate) = (onset.limit, onset.counts.error_rate());
        let live = self.live?;
        Some(LiveOnset::new(
            live,
            onset.series,
            version.published_ms,
            limit,
            rate,
        ))
    }

    /// Whether the nodes with this version had served the series well before the failures began.
    fn served_well_at_first(&self, onset: &FailureOnset<'_>, version: &VersionRecord) -> bool {
        let switched_ms = self.last_switch_to(version);
        let live = self.live_onset(onset, version);
        live.zip(switched_ms)
            .is_some_and(|(live, at_ms)| live.succeeded_after(at_ms))
    }

    /// Like [`Self::served_well_at_first`], for a new leader. Of the ten-second statistics it has only the fleet's totals, which
    /// speak for a series that has steady traffic, and whose failures show in them.
    fn totals_were_healthy_at_first(
        &self,
        onset: &FailureOnset<'_>,
        version: &VersionRecord,
    ) -> bool {
        let Some(switched_ms) = self.last_switch_to(version) else {
            return false;
        };
        let earlier = align_down(version.published_ms, MINUTE_MS).saturating_sub(MINUTE_MS);
        let per_step = self.counts_in_minute(onset.series, earlier).total as f64
            / (MINUTE_MS / LIVE_WINDOW_MS) as f64;
        let expected_failures = per_step * onset.counts.error_rate();
        let totals = CountedSeries {
            name: TOTAL,
            ..onset.series
        };
        let starts = (switched_ms.next_multiple_of(LIVE_WINDOW_MS)..self.now)
            .step_by(LIVE_WINDOW_MS as usize);
        let windows = starts
            .take((MAX_ONSET_DELAY_MS / LIVE_WINDOW_MS) as usize)
            .filter_map(|start| {
                self.state.series(&TieredWindowKey::for_fleet(
                    WindowTier::FleetLive,
                    start,
                    self.fleet,
                ))
            });
        let mut steps = windows
            .map(|it| totals.counts_in(&it))
            .filter(|it| it.total as f64 >= per_step / 2.0);
        let healthy_steps = steps.position(|it| it.failed as f64 >= expected_failures / 4.0);
        healthy_steps.is_some_and(|steps| {
            steps as u64 * LIVE_WINDOW_MS >= MIN_HEALTHY_SERVICE_MS
                && steps as f64 * expected_failures >= MIN_EXPECTED_FAILURES
        })
    }

    /// When each node first applied the version. A node's record has only its newest version.
    pub(super) fn switch_times(&self, version: &VersionRecord) -> BTreeMap<NodeId, Millis> {
        let events = self.state.events();
        let applied = events
            .take_while(|it| it.time_ms >= version.published_ms)
            .filter(|it| {
                it.kind == EventKind::VersionApplied
                    && it.version == Some(version.number)
                    && it.fleet.as_ref() == Some(self.fleet)
            });
        applied
            .filter_map(|it| Some((NodeId(it.subject_id?), it.time_ms)))
            .collect()
    }

    /// When the last node switched to the version, or `None` if one that was ordered to never did. A node that restarts or joins
    /// later does not move that time.
    pub(super) fn last_switch_to(&self, version: &VersionRecord) -> Option<Millis> {
        let earlier = self.switch_times(version);
        let mut last_ms = None;
        let nodes = self.state.nodes_of(self.fleet);
        for node in
            nodes.filter(|it| it.state == NodeState::Active && it.joined_ms <= version.published_ms)
        {
            match (&node.applied, earlier.get(&node.id)) {
                (_, Some(at_ms)) => last_ms = last_ms.max(Some(*at_ms)),
                (Some(it), _) if it.number == version.number => {
                    last_ms = last_ms.max(Some(it.at_ms))
                }
                (Some(_), None) if self.state.order(node).version >= version.number => return None,
                (_, None) => {}
            }
        }
        last_ms.or_else(|| earlier.into_values().min())
    }

    /// The version with which the failures of an open incident came back after a pause.
    pub(super) fn reintroducing_version(&self, first: &FailureOnset<'_>) -> Option<u64> {
        let since_ms = self.onset_ms(first.series, first.limit, first.earliest_ms);
        let latest = FailureOnset {
            since_ms,
            detected_ms: self.now.min(since_ms + MINUTE_MS),
            ..*first
        };
        let by_minutes = (since_ms > first.detected_ms)
            .then(|| self.introducing_version(&latest, &BTreeSet::new()));
        by_minutes
            .flatten()
            .or_else(|| self.version_that_ended_pause(first))
    }

    /// A pause of more than a minute need not contain a whole minute of the clock, so only the steps show it.
    fn version_that_ended_pause(&self, first: &FailureOnset<'_>) -> Option<u64> {
        let pause = last_pause(self.live?, first.series, first.limit)
            .filter(|it| it.end > first.detected_ms)?;
        let latest = FailureOnset {
            since_ms: align_down(pause.end, MINUTE_MS),
            detected_ms: self.now.min(pause.end + LIVE_WINDOW_MS),
            earliest_ms: pause.start.next_multiple_of(MINUTE_MS),
            ..*first
        };
        let number = self.introducing_version(&latest, &BTreeSet::new())?;
        (self.state.version(self.fleet, number)?.published_ms >= pause.start).then_some(number)
    }
}

/// In a quiet fleet, a single error reaches the limit. It is no part of an outage that has a far higher rate.
fn are_stray_errors(counts: RequestCounts, outage_rate: f64) -> bool {
    counts.failed <= MAX_STRAY_ERRORS && counts.error_rate() * 5.0 < outage_rate
}

/// Whether two paths match the same requests, because they differ at most in the names of their parameters.
fn is_same_route(first: &str, second: &str) -> bool {
    fn literals(path: &str) -> impl Iterator<Item = &str> {
        path.split(['{', '}']).step_by(2)
    }
    literals(first).eq(literals(second))
}
