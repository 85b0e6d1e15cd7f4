//! A client that follows a register with blocking reads.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::client::{RESPONSE_TIMEOUT, WorkloadClient};
use super::register::blocking_read;

/// The usual wait of a blocking read, long enough for the checker to detect a missed wakeup.
const WAIT_MS: u64 = 5_000;
/// Some reads use this short wait, so that waits also expire.
const SHORT_WAIT_MS: u64 = 50;

/// Follows one register with blocking reads on random managers. Each read waits for a version beyond the index of the previous
/// response.
pub async fn run(mut client: WorkloadClient, mut rng: StdRng, stop: CancellationToken) {
    client.timeout = Duration::from_millis(WAIT_MS) + RESPONSE_TIMEOUT;
    let key = client.context.random_key(&mut rng);
    let mut after = 0;
    while !stop.is_cancelled() {
        let manager = client.context.random_manager(&mut rng);
        let stale = rng.random_bool(0.5);
        let wait_ms = if rng.random_bool(0.2) {
            SHORT_WAIT_MS
        } else {
            WAIT_MS
        };
        let read = blocking_read(&client, manager, key, stale, after, wait_ms);
        let response = tokio::select! {
            response = read => response,
            () = stop.cancelled() => return,
        };
        let pause = match response {
            Some((_, index)) => {
                after = index;
                Duration::from_millis(5)
            }
            None => Duration::from_millis(rng.random_range(50..400)),
        };
        let _ = tokio::time::timeout(pause, stop.cancelled()).await;
    }
}
