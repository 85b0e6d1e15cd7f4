//! Tests that leadership passes between the previous release and this one without an election timeout, in both directions.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::options::sibling_bin_dir;

use super::{assert_reads_and_writes, link_binary, previous_manager, restart_with_binary};
use crate::group::{ManagerGroup, TIMEOUT};
use crate::leader_dies::fast_takeover_count;
use crate::operator::cli_stdout;

/// Stops the leader cleanly and starts it again. Its successor's vote requests say that the leadership was handed over.
async fn assert_hands_over(group: &mut ManagerGroup, leader: usize) -> Result<()> {
    let manager = &mut group.managers[leader];
    let process = manager.process.as_mut().context("started")?;
    process.terminate()?;
    process.wait(TIMEOUT).await?;
    let log = std::fs::read_to_string(manager.log_path())?;
    ensure!(!log.contains("stopping as leader"), "{log}");
    group.restart(leader)
}

async fn assert_fast_takeover(group: &mut ManagerGroup, leader: usize) -> Result<()> {
    let before = fast_takeover_count(group);
    group.kill(leader).await?;
    group.leader().await?;
    ensure!(
        fast_takeover_count(group) > before,
        "nobody took over at once"
    );
    group.restart(leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mixed_group_transfers_its_leadership_and_fails_over_at_once() -> Result<()> {
    let current = sibling_bin_dir()?.join("krakend-cluster-manager");
    let dir = tempfile::tempdir()?;
    let Some(earlier) = previous_manager(dir.path(), &current)? else {
        return Ok(());
    };
    // With these timeouts, an ordinary election cannot be mistaken for either.
    let linking = |home: &_, _: &_| link_binary(home, &earlier);
    let mut group = ManagerGroup::start_uniform(3, "timers: wan\n", linking).await?;
    group.publish(0).await?;
    for is_killed in [false, true, false, true] {
        // The two followers run different versions, so the winner needs the other version's vote.
        let leader = group.wait_until_converged().await?;
        restart_with_binary(&mut group, (leader + 1) % 3, &current).await?;
        group.wait_until_converged().await?;
        restart_with_binary(&mut group, (leader + 2) % 3, &earlier).await?;
        let leader = group.wait_until_converged().await?;
        if is_killed {
            assert_fast_takeover(&mut group, leader).await?;
        } else {
            assert_hands_over(&mut group, leader).await?;
        }
    }
    group.wait_until_converged().await?;
    // Each manager wins one transfer, whatever its version.
    for target in [0, 1, 2, 0] {
        if group.leader().await? != target {
            let name = &group.managers[target].name;
            cli_stdout(&group, &["managers", "transfer-leadership", name])?;
        }
        ensure!(group.wait_until_converged().await? == target);
    }
    assert_reads_and_writes(&group, "after the changes of leader").await
}
