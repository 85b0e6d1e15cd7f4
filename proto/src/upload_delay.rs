//! All nodes finish a sample at the same moment. The leader staggers their uploads, so that its queue stays short.

use std::time::Duration;

/// Nodes finish their samples at multiples of this on the wall clock.
const SAMPLE_PERIOD_MS: u64 = 10_000;
/// The rest of the period remains for the upload of a backlog.
pub const MAX_UPLOAD_DELAY: Duration = Duration::from_millis(SAMPLE_PERIOD_MS / 2);

/// Returns how long a node has yet to wait before it uploads statistics, given the delay in the leader's heartbeat.
pub fn time_until_upload(now_ms: u64, upload_delay_ms: u32) -> Duration {
    let delay = Duration::from_millis(upload_delay_ms.into()).min(MAX_UPLOAD_DELAY);
    delay.saturating_sub(Duration::from_millis(now_ms % SAMPLE_PERIOD_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_waits_only_at_the_start_of_a_period_whatever_the_leader_says() {
        let wait_ms = |now_ms, delay_ms| time_until_upload(now_ms, delay_ms).as_millis();
        assert_eq!(wait_ms(20_000, 0), 0);
        assert_eq!(wait_ms(20_100, 1_500), 1_400);
        assert_eq!(wait_ms(21_500, 1_500), 0);
        assert_eq!(wait_ms(25_000, u32::MAX), 0);
    }
}
