//! The history that loses a write if a restarted follower acknowledges entries that are only in its page cache.

use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::FaultInjector;

/// Long enough for the leader to send an entry.
const WRITE_WINDOW: Duration = Duration::from_millis(200);
/// Long enough for a restart and an acknowledgement, and shorter than a client's timeout.
const ACKNOWLEDGEMENT_WINDOW: Duration = Duration::from_secs(3);

impl FaultInjector {
    /// Leaves `leader` a bare majority, whose followers are killed between a write and its fsync. They
    /// restart, and lose power before any fsync of their log has ended. Then all but the leader start
    /// again, so a write that was acknowledged meanwhile is on no running manager.
    pub(super) async fn restart_unsynced(&self, leader: usize, rng: &mut StdRng) -> Result<()> {
        let mut followers = self.deployed().await;
        let needed_for_majority = followers.len() / 2;
        followers.retain(|number| *number != leader);
        followers.shuffle(rng);
        let (needed, absent) = followers.split_at(needed_for_majority);
        self.kill(absent).await?;
        self.stall_logs(needed).await;
        tokio::time::sleep(WRITE_WINDOW).await;
        for number in needed {
            self.machines.lock().await[*number].begin_kill()?;
        }
        self.kill(needed).await?;
        self.stall_logs(needed).await;
        self.start(needed).await?;
        tokio::time::sleep(ACKNOWLEDGEMENT_WINDOW).await;
        self.lose_power(&[needed, &[leader]].concat(), rng).await?;
        self.start(&followers).await
    }

    async fn stall_logs(&self, managers: &[usize]) {
        let machines = self.machines.lock().await;
        for number in managers {
            machines[*number].stall_log();
        }
    }
}
