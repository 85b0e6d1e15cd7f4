//! Compares counts with all requests of the same nodes, where a share within one endpoint or backend would mislead.

use super::assessment::{MIN_BASELINE, Series};
use super::statuses::failed_calls;
use super::target::{Metric, Statistics, Target, count};
use crate::rollout::Share;
use crate::series::Cells;

/// The score from which a shared backend has more failures.
const MORE_FAILURES_Z: f64 = 2.5;
/// An endpoint is starved with less than this part of the responses that it should have, if those are at least so many.
const STARVED_PART: f64 = 0.25;
const MIN_EXPECTED_RESPONSES: f64 = 20.0;

/// A count of the switched nodes, and of each baseline that exists, out of all their requests.
struct Rates {
    new: Share,
    baselines: Vec<Share>,
}

fn responses(cells: &Cells<'_>) -> Share {
    let all = count(cells, |_| true);
    Share { some: all, all }
}

fn rates(target: &Target<'_>, metric: Metric<'_>, totals: &Statistics<'_>) -> Rates {
    // Without `some`, which would decide whether the past is used.
    let requests = totals.series(&|cells| Share {
        some: 0,
        ..responses(cells)
    });
    let counted = target.statistics.series(metric);
    let rate = |part: fn(&Series) -> Share| {
        let all = part(&requests).all;
        Share {
            some: part(&counted).some.min(all),
            all,
        }
    };
    let baselines = [rate(Series::old_total), rate(Series::past_total)].into_iter();
    Rates {
        new: rate(Series::new_total),
        baselines: baselines.filter(|it| it.all >= MIN_BASELINE).collect(),
    }
}

/// When one caller of a shared backend stops calling it, the other callers' usual failures become a larger share.
pub(super) fn has_more_failures(backend: &Target<'_>, totals: &Statistics<'_>) -> bool {
    let Rates { new, baselines } = rates(backend, &failed_calls, totals);
    let pooled: Share = baselines.iter().copied().sum();
    let exceeds_each = baselines.iter().all(|it| new.part() > it.part());
    baselines.is_empty() || (exceeds_each && new.z_score(pooled) >= MORE_FAILURES_Z)
}

/// A request is counted when it ends. So a changed endpoint that hangs shows only as missing responses, until its timeout.
pub(super) fn is_starved(endpoint: &Target<'_>, totals: &Statistics<'_>) -> bool {
    if !endpoint.impact.is_changed || endpoint.impact.is_removed {
        return false;
    }
    let Rates { new, baselines } = rates(endpoint, &responses, totals);
    let usual = baselines.into_iter().map(Share::part).reduce(f64::min);
    let expected = usual.unwrap_or(0.0) * new.all as f64;
    expected >= MIN_EXPECTED_RESPONSES && (new.some as f64) < STARVED_PART * expected
}
