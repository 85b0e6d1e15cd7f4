//! Aligns samples to the sample period and to the one-minute statistics windows.

use krakend_domain::{Millis, WINDOW_MS};

/// Returns the time at which the current sample ends: the next multiple of the period, or the end of the minute if that is
/// earlier.
pub fn next_boundary(now_ms: Millis, period_ms: u64) -> Millis {
    let period = period_ms.max(1);
    let by_period = (now_ms / period + 1) * period;
    let by_window = (now_ms / WINDOW_MS + 1) * WINDOW_MS;
    by_period.min(by_window)
}

/// Returns the start and end of a sample whose counters were read at `read_ms`. The interval never crosses a window boundary, and
/// is never negative even if the clock was set back. Counts from a late reading belong to the window in which the sample began.
pub fn interval(start_ms: Millis, read_ms: Millis) -> (Millis, Millis) {
    if read_ms < start_ms {
        return (read_ms, read_ms);
    }
    let window_end = (start_ms / WINDOW_MS + 1) * WINDOW_MS;
    (start_ms, read_ms.min(window_end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_end_at_multiples_of_the_period_and_at_every_minute() {
        let table = [
            // Columns: current time, period, expected boundary.
            (0, 10_000, 10_000),
            (9_999, 10_000, 10_000),
            (10_000, 10_000, 20_000),
            (59_000, 10_000, 60_000),
            (119_999, 7_000, 120_000),
        ];
        for (now, period, expected) in table {
            assert_eq!(next_boundary(now, period), expected, "{now} {period}");
        }
    }

    #[test]
    fn a_sample_never_crosses_a_window_and_never_runs_backwards() {
        assert_eq!(interval(50_000, 60_000), (50_000, 60_000));
        assert_eq!(interval(50_000, 60_012), (50_000, 60_000));
        assert_eq!(interval(50_000, 58_000), (50_000, 58_000));
        assert_eq!(interval(50_000, 20_000), (20_000, 20_000));
    }
}
