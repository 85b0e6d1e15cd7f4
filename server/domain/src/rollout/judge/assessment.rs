//! Decides whether a share, such as an endpoint's 5xx rate, is higher on the switched nodes than both baselines explain. The
//! requests that the share counts are called cases.

use super::significance::dispersion;
use crate::rollout::RequestShare;

/// The z-score at which a difference is confirmed, before the correction for the number of tests.
const CONFIRMED_Z: f64 = 3.3;
/// The z-score required while the window can still collect more samples. It is higher because every interim test is another
/// chance of a false finding (Haybittle-Peto boundary).
const EARLY_Z: f64 = 4.2;
/// The z-score at which a window is extended to collect more samples.
const SUSPECTED_Z: f64 = 1.5;
/// Raises the z-scores required to confirm and to suspect a difference if the change does not touch the subject, and so is an
/// unlikely cause.
const UNTOUCHED_Z: f64 = 1.5;
/// Multiplies the required odds ratio if the change does not touch the subject.
const UNTOUCHED_ODDS: f64 = 3.0;
/// The z-score required of a difference that only supports or qualifies another.
const SUPPORTING_Z: f64 = 2.0;
/// The z-score at which an interval of the old nodes, or their history, counts as an incident.
const INCIDENT_Z: f64 = 4.0;
/// Minimum number of cases above the expected count to confirm a difference.
const MIN_EXCESS: f64 = 5.0;
/// When a window cannot be extended any more, this many excess cases at `BLATANT_ODDS` need only `SUPPORTING_Z`.
const BLATANT_EXCESS: f64 = 20.0;
const BLATANT_ODDS: f64 = 5.0;
/// Minimum odds ratio if no history shows how much the nodes differ by zone and by client.
const UNKNOWN_NODE_ODDS: f64 = 2.5;
/// A baseline is large enough to veto a finding if, at the new share, it would have this many more cases.
const INFORMATIVE_EXCESS: f64 = 10.0;
/// A smaller history still vetoes a finding if the new share explains it better than the baseline does, by this log-likelihood
/// ratio.
const VETO_LOG_RATIO: f64 = 2.0;
/// The z-score at which the last minutes before the switch differ from the earlier ones. Only those last minutes are then used as
/// the history.
const SHIFT_Z: f64 = 3.0;
/// An increase of the share by this much, present from the first sample on, need not outlast a burst.
const GROSS_INCREASE: f64 = 0.2;
/// An increase of the share by this much counts as soon as it outlasts a burst, however long the window was healthy before.
const COLLAPSE_INCREASE: f64 = 0.5;
/// Smaller increases must outlast a burst of this length.
const BURST_MS: u64 = 20_000;
/// Without old nodes, a backend incident looks like a fault with a late onset. A late increase must then outlast this duration.
const INCIDENT_MS: u64 = 120_000;
/// With fewer requests a baseline counts as missing.
pub(super) const MIN_BASELINE: u64 = 10;

/// The shares of the old and the switched nodes in one interval.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SharePair {
    pub old: RequestShare,
    pub new: RequestShare,
}

/// One share, such as the 5xx rate, over time: during the verification window and before it.
#[derive(Clone, Debug, Default)]
pub(super) struct ShareSeries {
    pub intervals: Vec<SharePair>,
    /// The switched nodes' share before their switch, minute by minute.
    pub past: Vec<RequestShare>,
    /// The switched nodes' share before the latest batch, when earlier batches already had the change.
    pub latest_past: RequestShare,
    /// The old nodes' share before the latest batch.
    pub peers_past: RequestShare,
    /// Set if this series has retained a history that other series have dropped. If pooled, that history would represent the
    /// whole pool.
    pub skip_pooling: bool,
}

/// How large a difference must be to become a finding.
#[derive(Clone, Copy, Debug)]
pub(super) struct FindingThreshold {
    pub odds: f64,
    /// Minimum absolute increase of the share over the baseline.
    pub margin: f64,
    /// Minimum share on the switched nodes.
    pub floor: f64,
    /// Whether the change touches the subject.
    pub is_touched: bool,
    /// Whether individual clients cause the cases, so that the cases move when a client connects to another node.
    pub follows_clients: bool,
    /// Whether the first sample directly follows the switch, so that a large increase in it is not a coincidence.
    pub starts_at_switch: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FindingCertainty {
    Suspected,
    Confirmed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ShareIncrease {
    pub certainty: FindingCertainty,
    pub new: RequestShare,
    /// The higher of the two baselines.
    pub baseline: RequestShare,
}

/// Parameters that are common to all assessments of one judgement.
#[derive(Clone, Copy, Debug)]
pub(super) struct AssessmentContext {
    pub interval_ms: u64,
    /// How many subjects could show a difference by chance.
    pub tests: usize,
    pub is_final_test: bool,
}

impl AssessmentContext {
    /// Bonferroni's correction for the number of tests, on the scale of the normal distribution's tail.
    fn corrected(self, score: f64) -> f64 {
        (score.powi(2) + 2.0 * (self.tests.max(1) as f64).ln()).sqrt()
    }
}

impl ShareSeries {
    pub fn new_total(&self) -> RequestShare {
        self.intervals.iter().map(|it| it.new).sum()
    }

    pub fn old_total(&self) -> RequestShare {
        self.intervals.iter().map(|it| it.old).sum()
    }

    pub fn past_total(&self) -> RequestShare {
        self.past.iter().copied().sum()
    }

    /// The sum of the last two intervals.
    pub fn recent(&self) -> SharePair {
        sum(&self.intervals[self.intervals.len().saturating_sub(2)..])
    }

    pub fn add(&mut self, other: &Self) {
        if other.skip_pooling {
            return;
        }
        self.intervals
            .resize(other.intervals.len(), SharePair::default());
        for (sum, more) in self.intervals.iter_mut().zip(&other.intervals) {
            (sum.old, sum.new) = (sum.old + more.old, sum.new + more.new);
        }
        let minutes = self.past.len().max(other.past.len());
        self.past.resize(minutes, RequestShare::default());
        for (sum, more) in self.past.iter_mut().zip(&other.past) {
            *sum = *sum + *more;
        }
        self.latest_past = self.latest_past + other.latest_past;
        self.peers_past = self.peers_past + other.peers_past;
    }

    /// Whether the history contains an incident that affected all nodes and is over on the old nodes. Such a history is useless
    /// as a baseline.
    pub fn has_past_incident(&self) -> bool {
        let (old, peers) = (self.old_total(), self.peers_past);
        let is_over = peers.has_odds_ratio(2.0, old) && peers.z_score(old) >= INCIDENT_Z;
        is_over && !self.was_above_peers()
    }

    /// Whether the switched nodes had a higher share than the others before their switch.
    pub fn was_above_peers(&self) -> bool {
        let (own, peers) = (self.past_total(), self.peers_past);
        own.has_odds_ratio(1.3, peers) && own.z_score(peers) >= SUPPORTING_Z
    }

    /// Whether clients that moved between nodes explain the cases: the old nodes have lost many cases, or the switched nodes had
    /// them before this batch.
    fn have_clients_moved(&self, overall: &SignificanceTest) -> bool {
        let old = self.old_total();
        let lost = -old.excess_over(self.peers_past);
        let excess = overall.new.excess_over(overall.baseline);
        let had_cases = |before: RequestShare| {
            before.z_score(overall.baseline) >= INCIDENT_Z
                && before.fraction() >= overall.baseline.fraction().midpoint(overall.new.fraction())
        };
        (self.peers_past.z_score(old) >= SUPPORTING_Z && lost >= excess / 4.0)
            || (old.total < MIN_BASELINE && had_cases(self.peers_past))
            || had_cases(self.latest_past)
            || self.is_within_node_spread(overall)
    }

    /// Whether newly joined nodes differ no more than the node whose history they borrowed differed from its peers. A client of
    /// that node appears in both baselines, but never reached the new nodes.
    fn is_within_node_spread(&self, overall: &SignificanceTest) -> bool {
        let (borrowed, peers) = (self.past_total(), self.peers_past);
        let increase = overall.new.fraction() - overall.baseline.fraction();
        self.latest_past.total == 0
            && peers.z_score(borrowed) >= INCIDENT_Z
            && increase <= 2.0 * (peers.fraction() - borrowed.fraction())
    }

    /// Whether the old nodes do much worse than before the switch.
    fn has_current_incident(&self) -> bool {
        let (old, peers) = (self.old_total(), self.peers_past);
        old.has_odds_ratio(4.0, peers) && old.z_score(peers) >= INCIDENT_Z
    }

    /// The switched nodes' share when they switched.
    pub fn at_switch(&self) -> RequestShare {
        self.relevant_past().iter().copied().sum()
    }

    /// Whether the share rose shortly before the switch, and was still high after it.
    pub fn rose_before_switch(&self) -> bool {
        let is_shifted = (1..self.past.len()).contains(&self.relevant_past().len());
        let mut shares = self.intervals.iter().map(|it| it.old + it.new);
        let first = shares.find(|it| it.total > 0).unwrap_or_default();
        is_shifted && first.fraction() >= self.at_switch().fraction() / 2.0
    }

    /// The minutes that represent the state at the switch. Excludes an incident that is over, and the minutes before an increase.
    fn relevant_past(&self) -> &[RequestShare] {
        if self.has_past_incident() {
            return &[];
        }
        let total = self.past_total();
        let shifts = (1..self.past.len()).map(|minutes| {
            let recent: RequestShare = self.past[..minutes].iter().copied().sum();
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

    /// Whether a large increase just before the switch also hit the old nodes, and is over for them. Their history is a single
    /// sum, which dilutes a short outage too much for [`ShareSeries::has_past_incident`].
    fn was_short_outage(&self, recent: RequestShare) -> bool {
        let (total, peers, old) = (self.past_total(), self.peers_past, self.old_total());
        let midpoint = (total - recent).fraction().midpoint(total.fraction());
        recent.fraction() >= GROSS_INCREASE
            && 2 * recent.count > total.count
            && peers.fraction() >= midpoint
            && old.fraction() < midpoint
            && recent.z_score(old) >= INCIDENT_Z
    }

    /// The intervals except those in which the old nodes had an incident, which would mask a smaller difference.
    fn incident_free_intervals(&self) -> Vec<SharePair> {
        self.calm_indexes().map(|it| self.intervals[it]).collect()
    }

    /// The indexes of the intervals in which the old nodes had no incident.
    pub fn calm_indexes(&self) -> impl Iterator<Item = usize> {
        let mut sorted: Vec<_> = self.intervals.iter().map(|it| it.old).collect();
        sorted.sort_by(|a, b| a.fraction().total_cmp(&b.fraction()));
        let usual: RequestShare = sorted.iter().take(sorted.len().div_ceil(2)).copied().sum();
        let is_incident_free = move |old: RequestShare| {
            !old.has_odds_ratio(4.0, usual) || old.z_score(usual) < INCIDENT_Z
        };
        (0..self.intervals.len()).filter(move |it| is_incident_free(self.intervals[*it].old))
    }

    /// Tests for an increase. Returns `None` if the switched nodes are not worse, or there is no baseline.
    pub fn assess(
        &self,
        threshold: FindingThreshold,
        context: AssessmentContext,
    ) -> Option<ShareIncrease> {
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
        let is_high = |pair: &SharePair| {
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
        let is_gross = threshold.is_touched
            && threshold.starts_at_switch
            && began_with_switch
            && is_large
            && !self.has_current_incident();
        let is_ongoing = is_high(&self.recent());
        // A short history caps the z-score, however many requests fail.
        let is_blatant =
            excess >= BLATANT_EXCESS && overall.new.has_odds_ratio(BLATANT_ODDS, overall.baseline);
        let required_z = if context.is_final_test && is_blatant {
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
        Some(ShareIncrease {
            certainty,
            new: overall.new,
            baseline: overall.baseline,
        })
    }
}

/// Tests only the last intervals for a sudden collapse, because a long healthy window would dilute them and make them look like
/// noise.
fn detect_collapse(
    intervals: &[SharePair],
    past: &[RequestShare],
    threshold: FindingThreshold,
    context: AssessmentContext,
) -> Option<ShareIncrease> {
    let count = BURST_MS.div_ceil(context.interval_ms) as usize + 1;
    let last = &intervals[intervals.len().checked_sub(count)?..];
    let is_collapsed = |it: &SharePair| {
        it.old.total > 0 && it.new.fraction() >= it.old.fraction() + COLLAPSE_INCREASE
    };
    if !threshold.is_touched || threshold.follows_clients || !last.iter().all(is_collapsed) {
        return None;
    }
    let SignificanceTest {
        new, baseline, z, ..
    } = SignificanceTest::new(last, past, threshold)?;
    let is_confirmed = new.fraction() >= baseline.fraction() + COLLAPSE_INCREASE
        && new.excess_over(baseline) >= BLATANT_EXCESS
        && z >= INCIDENT_Z;
    is_confirmed.then_some(ShareIncrease {
        certainty: FindingCertainty::Confirmed,
        new,
        baseline,
    })
}

/// The result of testing a set of intervals against both baselines.
struct SignificanceTest {
    new: RequestShare,
    baseline: RequestShare,
    /// The z-score under the assumption that requests fail independently.
    unadjusted_z: f64,
    z: f64,
}

impl SignificanceTest {
    /// Returns `None` unless the difference reaches the threshold.
    fn new(
        intervals: &[SharePair],
        past: &[RequestShare],
        threshold: FindingThreshold,
    ) -> Option<Self> {
        let SharePair { old, new } = sum(intervals);
        let before: RequestShare = past.iter().copied().sum();
        let lowest = [old, before].into_iter().filter(|it| it.total > 0);
        let lowest = lowest.min_by(|a, b| a.fraction().total_cmp(&b.fraction()))?;
        let agree = old.z_score(before).max(before.z_score(old)) < SUPPORTING_Z;
        // Baselines that agree are pooled into one larger sample. A small baseline alone could never be exceeded significantly,
        // and would veto every finding.
        let can_veto = |it: &RequestShare| {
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
        let is_as_before = !new.has_odds_ratio(threshold.odds, before)
            && before.log_likelihood_ratio(new, baseline) >= VETO_LOG_RATIO;
        let is_large = new.has_odds_ratio(odds, baseline)
            && !is_as_before
            && new.fraction() >= threshold.floor.max(baseline.fraction() + threshold.margin);
        let reference = if agree { old + before } else { baseline };
        // The difference need not be fully significant against each baseline alone, but each must support it.
        let allowance = CONFIRMED_Z - SUPPORTING_Z;
        let supports = vetoes.iter().map(|it| new.z_score(*it) + allowance);
        let unadjusted_z = supports.fold(new.z_score(reference), f64::min);
        let mut spread = dispersion(intervals.iter().map(|it| it.new));
        if old.total < MIN_BASELINE {
            spread = spread.max(dispersion(past.iter().copied()));
        }
        is_large.then_some(Self {
            new,
            baseline,
            unadjusted_z,
            z: unadjusted_z / spread.sqrt(),
        })
    }
}

fn sum(intervals: &[SharePair]) -> SharePair {
    SharePair {
        old: intervals.iter().map(|it| it.old).sum(),
        new: intervals.iter().map(|it| it.new).sum(),
    }
}

/// Removes the `length` adjacent intervals that have the most excess cases.
fn without_worst(intervals: &[SharePair], baseline: RequestShare, length: usize) -> Vec<SharePair> {
    let stretches = intervals.windows(length).enumerate();
    let excesses = stretches.map(|(start, it)| (start, sum(it).new.excess_over(baseline)));
    let worst = excesses.max_by(|a, b| a.1.total_cmp(&b.1));
    worst.map_or_else(Vec::new, |(start, _)| {
        [&intervals[..start], &intervals[start + length..]].concat()
    })
}
