//! Decides whether a rate, such as the fraction of an endpoint's requests that get 5xx, is significantly higher on the switched
//! nodes than in both baselines: the old nodes, and the switched nodes before their switch. The comments say "failure" for any
//! request that the rate counts, including a slow or redirected one.

use super::significance::dispersion;
use crate::rollout::RequestRatio;

/// The z-score at which a higher failure rate on the switched nodes is confirmed, before the correction for multiple tests.
const CONFIRMED_Z: f64 = 3.3;
/// The z-score required while the window can still collect more samples. It is higher because every interim test is another
/// chance of a false finding (Haybittle-Peto boundary).
const EARLY_Z: f64 = 4.2;
/// The z-score at which a regression is suspected, so that the verification window is extended to collect more samples.
const SUSPECTED_Z: f64 = 1.5;
/// Raises the z-scores required to confirm and to suspect a regression of an endpoint or backend that the rollout does not
/// change, because the rollout is then an unlikely cause.
const UNTOUCHED_Z: f64 = 1.5;
/// Multiplies the odds ratio required for a finding about an endpoint or backend that the rollout does not change.
const UNTOUCHED_ODDS: f64 = 3.0;
/// The z-score required in secondary tests, which only corroborate or qualify the main comparison of failure rates.
const SUPPORTING_Z: f64 = 2.0;
/// The z-score at which a spike in the old nodes' failure rate, during or before the rollout, counts as an unrelated incident.
const INCIDENT_Z: f64 = 4.0;
/// To confirm a regression, the switched nodes must have at least this many more failures than the baseline rate predicts.
const MIN_EXCESS: f64 = 5.0;
/// When the verification window cannot be extended any more, the lower z-score `SUPPORTING_Z` confirms a regression that has this
/// many more failures than predicted and an odds ratio of at least `MIN_SEVERE_ODDS_RATIO`.
const MIN_SEVERE_EXCESS_FAILURES: f64 = 20.0;
const MIN_SEVERE_ODDS_RATIO: f64 = 5.0;
/// Minimum odds ratio for a finding if there is too little pre-switch traffic to show how much the nodes normally differ by zone
/// and by client.
const UNKNOWN_NODE_ODDS: f64 = 2.5;
/// A baseline can veto a finding by showing a similar failure rate, but only if it has enough requests: the suspected increase in
/// the failure rate must amount to at least this many failures in that baseline.
const INFORMATIVE_EXCESS: f64 = 10.0;
/// The z-score at which the failure rate in the last minutes before the switch counts as higher than in the earlier minutes. Only
/// those last minutes are then used as the pre-switch baseline.
const SHIFT_Z: f64 = 3.0;
/// If the failure rate exceeds the baseline by this much from the first sample on, the regression is confirmed without waiting to
/// rule out a short burst.
const GROSS_INCREASE: f64 = 0.2;
/// If the failure rate exceeds the baseline by this much for longer than `BURST_MS`, the regression is confirmed, however long
/// the nodes were healthy before.
const COLLAPSE_INCREASE: f64 = 0.25;
/// The assumed length of a transient burst of failures. A moderate increase in the failure rate must last longer to be confirmed.
const BURST_MS: u64 = 20_000;
/// If there are no old nodes to compare with, failures that begin some time after the switch must last longer than this, because
/// they may be an unrelated backend incident.
const INCIDENT_MS: u64 = 120_000;
/// A baseline with fewer requests than this counts as missing.
pub(super) const MIN_BASELINE: u64 = 10;

/// The measured rate, such as the 5xx rate, on the old and on the switched nodes in one interval.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OldAndNewRatio {
    pub old: RequestRatio,
    pub new: RequestRatio,
}

/// A fraction of requests, such as the 5xx rate, over time: during the verification window and before it.
#[derive(Clone, Debug, Default)]
pub(super) struct RatioTimeSeries {
    pub intervals: Vec<OldAndNewRatio>,
    /// The switched nodes' failure rate in each minute before their switch, newest first.
    pub past: Vec<RequestRatio>,
    /// The switched nodes' failure rate before the latest batch switched, when earlier batches already had the change.
    pub latest_past: RequestRatio,
    /// The old nodes' failure rate before the latest batch switched.
    pub peers_past: RequestRatio,
}

/// How far the switched nodes' failure rate must exceed the baseline to become a finding.
#[derive(Clone, Copy, Debug)]
pub(super) struct FindingThreshold {
    pub odds: f64,
    /// Minimum absolute increase of the failure rate (0 to 1) over the baseline.
    pub margin: f64,
    /// Minimum failure rate (0 to 1) on the switched nodes for a finding.
    pub floor: f64,
    /// Whether the rollout changes the endpoint or backend under test.
    pub is_touched: bool,
    /// Whether the counted responses are caused by individual clients, as 4xx are. Their rate on a node then changes whenever such
    /// a client connects to another node.
    pub follows_clients: bool,
    /// Whether the first sample directly follows the switch, so that a large increase of the failure rate in that sample can be
    /// attributed to the change.
    pub starts_at_switch: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FindingCertainty {
    Suspected,
    Confirmed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct RatioIncrease {
    pub certainty: FindingCertainty,
    pub new: RequestRatio,
    /// The rate that `new` was compared with: the higher of the old nodes' rate and the switched nodes' rate before their switch.
    pub baseline: RequestRatio,
}

/// Parameters that are common to all assessments of one judgement.
#[derive(Clone, Copy, Debug)]
pub(super) struct AssessmentContext {
    pub interval_ms: u64,
    /// The number of endpoints under test, used to correct for multiple comparisons.
    pub tests: usize,
    pub is_final_test: bool,
}

impl AssessmentContext {
    /// Bonferroni's correction for the number of tests, on the scale of the normal distribution's tail.
    fn corrected(self, score: f64) -> f64 {
        (score.powi(2) + 2.0 * (self.tests.max(1) as f64).ln()).sqrt()
    }
}

impl RatioTimeSeries {
    pub fn new_total(&self) -> RequestRatio {
        self.intervals.iter().map(|it| it.new).sum()
    }

    pub fn old_total(&self) -> RequestRatio {
        self.intervals.iter().map(|it| it.old).sum()
    }

    pub fn past_total(&self) -> RequestRatio {
        self.past.iter().copied().sum()
    }

    /// The sum of the last two intervals.
    pub fn recent(&self) -> OldAndNewRatio {
        self.since(self.intervals.len().saturating_sub(2))
    }

    /// The sum of the intervals from this index on.
    pub fn since(&self, index: usize) -> OldAndNewRatio {
        sum(&self.intervals[index..])
    }

    pub fn add(&mut self, other: &Self) {
        self.intervals
            .resize(other.intervals.len(), OldAndNewRatio::default());
        for (sum, more) in self.intervals.iter_mut().zip(&other.intervals) {
            (sum.old, sum.new) = (sum.old + more.old, sum.new + more.new);
        }
        let minutes = self.past.len().max(other.past.len());
        self.past.resize(minutes, RequestRatio::default());
        for (sum, more) in self.past.iter_mut().zip(&other.past) {
            *sum = *sum + *more;
        }
        self.latest_past = self.latest_past + other.latest_past;
        self.peers_past = self.peers_past + other.peers_past;
    }

    /// Whether all nodes had elevated failures before the switch, from which the old nodes have since recovered. The pre-switch
    /// traffic is then useless as a baseline.
    pub fn has_past_incident(&self) -> bool {
        let (old, peers) = (self.old_total(), self.peers_past);
        let is_over = peers.has_odds_ratio(2.0, old) && peers.z_score(old) >= INCIDENT_Z;
        is_over && !self.was_above_peers()
    }

    /// Whether the switched nodes already had a higher failure rate than the old nodes before their switch.
    pub fn was_above_peers(&self) -> bool {
        let (own, peers) = (self.past_total(), self.peers_past);
        own.has_odds_ratio(1.3, peers) && own.z_score(peers) >= SUPPORTING_Z
    }

    /// Whether failing clients that moved between nodes explain the switched nodes' extra failures: the old nodes now have many
    /// fewer failures.
    fn have_clients_moved(&self, overall: &SignificanceTest) -> bool {
        let old = self.old_total();
        let lost = -old.excess_over(self.peers_past);
        let excess = overall.new.excess_over(overall.baseline);
        (self.peers_past.z_score(old) >= SUPPORTING_Z && lost >= excess / 4.0)
            || self.is_within_node_spread(overall)
    }

    /// Whether the higher rate on newly joined nodes is within the normal variation between nodes. Such nodes borrow another
    /// node's earlier traffic as their baseline, so one client of that node can skew both baselines without ever reaching the new
    /// nodes.
    fn is_within_node_spread(&self, overall: &SignificanceTest) -> bool {
        let (borrowed, peers) = (self.past_total(), self.peers_past);
        let increase = overall.new.fraction() - overall.baseline.fraction();
        self.latest_past.total == 0
            && peers.z_score(borrowed) >= INCIDENT_Z
            && increase <= 2.0 * (peers.fraction() - borrowed.fraction())
    }

    /// The switched nodes' failure rate in the minutes leading up to their switch.
    pub fn at_switch(&self) -> RequestRatio {
        self.relevant_past().iter().copied().sum()
    }

    /// Whether the failure rate rose shortly before the nodes switched, and was still high afterwards.
    pub fn rose_before_switch(&self) -> bool {
        let is_shifted = (1..self.past.len()).contains(&self.relevant_past().len());
        let mut shares = self.intervals.iter().map(|it| it.old + it.new);
        let first = shares.find(|it| it.total > 0).unwrap_or_default();
        is_shifted && first.fraction() >= self.at_switch().fraction() / 2.0
    }

    /// Selects the pre-switch minutes to use as the baseline. Excludes an incident that is over and, if the failure rate rose
    /// before the switch, the minutes before that rise.
    fn relevant_past(&self) -> &[RequestRatio] {
        if self.has_past_incident() {
            return &[];
        }
        let total = self.past_total();
        let shifts = (1..self.past.len()).map(|minutes| {
            let recent: RequestRatio = self.past[..minutes].iter().copied().sum();
            (minutes, recent.z_score(total - recent))
        });
        let shift = shifts.max_by(|a, b| a.1.total_cmp(&b.1));
        let Some((minutes, _)) = shift.filter(|it| it.1 >= SHIFT_Z) else {
            return &self.past;
        };
        let (recent, earlier) = self.past.split_at(minutes);
        if self.was_short_outage(recent.iter().copied().sum()) {
            earlier
        } else {
            recent
        }
    }

    /// Whether a spike of failures just before the switch also hit the old nodes, which have since recovered.
    /// [`RatioTimeSeries::has_past_incident`] misses such a short outage, because the old nodes' earlier traffic is only available
    /// as one sum.
    fn was_short_outage(&self, recent: RequestRatio) -> bool {
        let (total, peers, old) = (self.past_total(), self.peers_past, self.old_total());
        let midpoint = (total - recent).fraction().midpoint(total.fraction());
        recent.fraction() >= GROSS_INCREASE
            && 2 * recent.count > total.count
            && peers.fraction() >= midpoint
            && old.fraction() < midpoint
            && recent.z_score(old) >= INCIDENT_Z
    }

    /// Returns the intervals in which the old nodes had no spike of failures. Such a spike would mask a smaller regression on the
    /// switched nodes.
    fn incident_free_intervals(&self) -> Vec<OldAndNewRatio> {
        self.incident_free_indexes()
            .map(|it| self.intervals[it])
            .collect()
    }

    /// The indexes of the intervals in which the old nodes had no incident.
    pub fn incident_free_indexes(&self) -> impl Iterator<Item = usize> {
        let mut sorted: Vec<_> = self.intervals.iter().map(|it| it.old).collect();
        sorted.sort_by(|a, b| a.fraction().total_cmp(&b.fraction()));
        let usual: RequestRatio = sorted.iter().take(sorted.len().div_ceil(2)).copied().sum();
        let is_incident_free = move |old: RequestRatio| {
            !old.has_odds_ratio(4.0, usual) || old.z_score(usual) < INCIDENT_Z
        };
        (0..self.intervals.len()).filter(move |it| is_incident_free(self.intervals[*it].old))
    }

    /// Tests whether the failure rate on the switched nodes exceeds the baselines. Returns `None` if it does not, or if there is
    /// no baseline.
    pub fn assess(
        &self,
        threshold: FindingThreshold,
        context: AssessmentContext,
    ) -> Option<RatioIncrease> {
        let intervals = self.incident_free_intervals();
        let past = self.relevant_past();
        if let Some(difference) = detect_collapse(&intervals, past, threshold, context) {
            return Some(difference);
        }
        let overall = SignificanceTest::new(&intervals, past, threshold)?;
        let excess = overall.new.excess_over(overall.baseline);
        if threshold.follows_clients && self.have_clients_moved(&overall) {
            return None;
        }
        let extra = if threshold.is_touched {
            0.0
        } else {
            UNTOUCHED_Z
        };
        let is_high = |pair: &OldAndNewRatio| {
            pair.new.fraction() >= overall.baseline.fraction().midpoint(overall.new.fraction())
        };
        let began_with_switch = intervals
            .iter()
            .find(|it| it.new.total > 0)
            .is_some_and(is_high);
        let burst_ms = if began_with_switch || sum(&intervals).old.total >= MIN_BASELINE {
            BURST_MS
        } else {
            INCIDENT_MS
        };
        let outlasts = |duration_ms: u64, z: f64| {
            let length = duration_ms.div_ceil(context.interval_ms) as usize;
            let rest = without_worst(&intervals, overall.baseline, length);
            SignificanceTest::new(&rest, past, threshold).is_some_and(|it| it.unadjusted_z >= z)
        };
        let is_large = overall.new.fraction() >= overall.baseline.fraction() + GROSS_INCREASE;
        let is_gross =
            threshold.is_touched && threshold.starts_at_switch && began_with_switch && is_large;
        let is_ongoing = is_high(&self.recent());
        // A baseline with few requests caps the z-score, however many requests fail now. So the final test accepts a lower
        // z-score for an obvious regression.
        let is_severe = excess >= MIN_SEVERE_EXCESS_FAILURES
            && overall
                .new
                .has_odds_ratio(MIN_SEVERE_ODDS_RATIO, overall.baseline);
        let required_z = if context.is_final_test && is_severe {
            SUPPORTING_Z
        } else if context.is_final_test || is_large {
            context.corrected(CONFIRMED_Z)
        } else {
            context.corrected(EARLY_Z)
        };
        let certainty = if overall.z >= required_z + extra
            && excess >= MIN_EXCESS
            && (is_gross || outlasts(burst_ms, SUPPORTING_Z.min(required_z - 0.5) + extra))
        {
            FindingCertainty::Confirmed
        } else if overall.unadjusted_z >= SUSPECTED_Z + 2.0 * extra
            && (is_ongoing || outlasts(BURST_MS, 1.0))
        {
            FindingCertainty::Suspected
        } else {
            return None;
        };
        Some(RatioIncrease {
            certainty,
            new: overall.new,
            baseline: overall.baseline,
        })
    }
}

/// Detects a sudden, steep rise of the switched nodes' failure rate. Tests only the last intervals, because a long healthy period
/// before them would make the rise look like noise.
fn detect_collapse(
    intervals: &[OldAndNewRatio],
    past: &[RequestRatio],
    threshold: FindingThreshold,
    context: AssessmentContext,
) -> Option<RatioIncrease> {
    let count = BURST_MS.div_ceil(context.interval_ms) as usize + 1;
    let last = &intervals[intervals.len().checked_sub(count)?..];
    let is_collapsed = |it: &OldAndNewRatio| {
        it.old.total > 0 && it.new.fraction() >= it.old.fraction() + COLLAPSE_INCREASE
    };
    if !threshold.is_touched || threshold.follows_clients || !last.iter().all(is_collapsed) {
        return None;
    }
    let SignificanceTest {
        new, baseline, z, ..
    } = SignificanceTest::new(last, past, threshold)?;
    let is_confirmed = new.fraction() >= baseline.fraction() + COLLAPSE_INCREASE
        && new.excess_over(baseline) >= MIN_SEVERE_EXCESS_FAILURES
        && z >= INCIDENT_Z;
    is_confirmed.then_some(RatioIncrease {
        certainty: FindingCertainty::Confirmed,
        new,
        baseline,
    })
}

/// The result of testing the switched nodes' failure rate against the old nodes' rate and against their own rate before the
/// switch.
struct SignificanceTest {
    new: RequestRatio,
    baseline: RequestRatio,
    /// The z-score under the assumption that requests fail independently.
    unadjusted_z: f64,
    z: f64,
}

impl SignificanceTest {
    /// Runs the test. Returns `None` unless the switched nodes' failure rate exceeds the baseline by as much as `threshold`
    /// requires.
    fn new(
        intervals: &[OldAndNewRatio],
        past: &[RequestRatio],
        threshold: FindingThreshold,
    ) -> Option<Self> {
        let OldAndNewRatio { old, new } = sum(intervals);
        let before: RequestRatio = past.iter().copied().sum();
        let lowest = [old, before].into_iter().filter(|it| it.total > 0);
        let lowest = lowest.min_by(|a, b| a.fraction().total_cmp(&b.fraction()))?;
        let agree = old.z_score(before).max(before.z_score(old)) < SUPPORTING_Z;
        // Select the baselines that can veto the finding. A small baseline cannot if the two baselines agree, and is pooled with
        // the other instead: no failure rate is significantly higher than that of a small sample, so it would veto every finding.
        let can_veto = |it: &RequestRatio| {
            let expected = it.total as f64 * (new.fraction() - lowest.fraction());
            it.total > 0 && (expected >= INFORMATIVE_EXCESS || (!agree && *it != lowest))
        };
        let vetoes: Vec<_> = [old, before].into_iter().filter(can_veto).collect();
        let highest = vetoes
            .iter()
            .max_by(|a, b| a.fraction().total_cmp(&b.fraction()));
        let baseline = highest.copied().unwrap_or(old + before);
        let odds = if vetoes.contains(&before) {
            threshold.odds
        } else {
            threshold.odds.max(UNKNOWN_NODE_ODDS)
        };
        let odds = if threshold.is_touched {
            odds
        } else {
            odds * UNTOUCHED_ODDS
        };
        let is_large = new.has_odds_ratio(odds, baseline)
            && new.fraction() >= threshold.floor.max(baseline.fraction() + threshold.margin);
        let reference = if agree { old + before } else { baseline };
        // The increase in failures need not be fully significant against each baseline alone, but a confirmation needs
        // `SUPPORTING_Z` or more against each.
        let allowance = CONFIRMED_Z - SUPPORTING_Z;
        let supports = vetoes.iter().map(|it| new.z_score(*it) + allowance);
        let unadjusted_z = supports.fold(new.z_score(reference), f64::min);
        let spread = dispersion(intervals.iter().map(|it| it.new));
        is_large.then_some(Self {
            new,
            baseline,
            unadjusted_z,
            z: unadjusted_z / spread.sqrt(),
        })
    }
}

fn sum(intervals: &[OldAndNewRatio]) -> OldAndNewRatio {
    OldAndNewRatio {
        old: intervals.iter().map(|it| it.old).sum(),
        new: intervals.iter().map(|it| it.new).sum(),
    }
}

/// Removes the `length` adjacent intervals in which the switched nodes' failures exceed the baseline the most.
fn without_worst(
    intervals: &[OldAndNewRatio],
    baseline: RequestRatio,
    length: usize,
) -> Vec<OldAndNewRatio> {
    let stretches = intervals.windows(length).enumerate();
    let excesses = stretches.map(|(start, it)| (start, sum(it).new.excess_over(baseline)));
    let worst = excesses.max_by(|a, b| a.1.total_cmp(&b.1));
    worst.map_or_else(Vec::new, |(start, _)| {
        [&intervals[..start], &intervals[start + length..]].concat()
    })
}
