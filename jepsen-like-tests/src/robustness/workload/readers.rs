//! The `readers` workload, in which each client stays with one manager and uses short timeouts.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::client::WorkloadClient;
use super::register::{publish, read};

/// Shorter than a deposed leader takes to notice. With a longer timeout, the client would be blocked and send no new read in that
/// window.
const READ_TIMEOUT: Duration = Duration::from_millis(250);
const WRITE_TIMEOUT: Duration = Duration::from_millis(700);
/// All clients use one register, so that each client's writes affect the others' reads.
const KEY: usize = 0;

/// Reads repeatedly from one manager. If `writes`, also publishes on top of each version read.
pub async fn run(
    mut client: WorkloadClient,
    manager: usize,
    writes: bool,
    mut rng: StdRng,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        client.timeout = READ_TIMEOUT;
        let result = read(&client, manager, KEY, false).await;
        if let (Some(newest), true) = (result, writes) {
            client.timeout = WRITE_TIMEOUT;
            publish(&client, manager, KEY, newest.as_ref()).await;
        }
        let pause = Duration::from_millis(rng.random_range(2..20));
        let _ = tokio::time::timeout(pause, stop.cancelled()).await;
    }
}
