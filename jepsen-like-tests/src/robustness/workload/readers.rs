use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::client::WorkloadClient;
use super::register::{publish, read};

/// Shorter than a manager needs to find out that it no longer leads: who waited longer would ask nothing at that moment.
const READ_TIMEOUT: Duration = Duration::from_millis(250);
const WRITE_TIMEOUT: Duration = Duration::from_millis(700);
/// All are about one register, so that what somebody wrote meanwhile is what the others read.
const KEY: usize = 0;

/// Reads from one manager; who `writes` publishes on top of what it has read.
pub async fn run(
    mut client: WorkloadClient,
    (manager, writes): (usize, bool),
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
