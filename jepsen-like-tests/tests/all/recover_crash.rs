//! Kills `recover` at random points. The data directory must then belong to either the old group or the new one, never a mix.

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    managers::{ManagerProcess, PORTS_PER_MANAGER, write_secret},
    options::sibling_bin_dir,
    ports,
    wait::{PollResult, until},
};
use rand::{Rng, RngExt, SeedableRng, rngs::StdRng};
use serde_json::Value;
use tokio::process::Command;

use crate::pool::data_dir::copy_dir;

const TIMEOUT: Duration = Duration::from_secs(60);
const ROUNDS: usize = 24;

/// Starts a single manager, lets it write to its data directory, and kills it.
async fn killed_manager(dir: &Path) -> Result<ManagerProcess> {
    let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
    let ports = ports::reserve_many(PORTS_PER_MANAGER)?;
    let mut manager = ManagerProcess::new(1, dir, &binary, [ports[0], ports[1], ports[2]])?;
    let secret = dir.join("group-secret");
    write_secret(&secret)?;
    manager.configure(&[manager.peer_address], &secret, 5)?;
    manager.start()?;
    until("the admin's token", TIMEOUT, || async {
        Ok(PollResult::ready_if(
            manager.admin_token_path().exists(),
            "none",
        ))
    })
    .await?;
    manager.kill().await?;
    Ok(manager)
}

fn recover_command(data_dir: &Path, arguments: &[&str]) -> Result<Command> {
    let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
    let mut command = Command::new(binary);
    command
        .args(["recover", "--data-dir"])
        .arg(data_dir)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    Ok(command)
}

async fn inspect(data_dir: &Path) -> Result<Value> {
    let mut dry_run = recover_command(data_dir, &["--dry-run", "--output", "json"])?;
    let output = tokio::time::timeout(TIMEOUT, dry_run.output()).await??;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(serde_json::from_slice(&output.stdout)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_killed_at_any_moment_leaves_the_old_group_or_the_new() -> Result<()> {
    let seed = rand::rng().next_u64();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir()?;
    let manager = killed_manager(dir.path()).await?;
    let old = inspect(&manager.data_dir()).await?;
    let group = old["group_id"].as_str().context("a group")?;
    let mut duration = Duration::from_millis(50);
    let mut outcomes = [0, 0];
    for round in 0..ROUNDS {
        let copied = dir.path().join(format!("round-{round}"));
        copy_dir(&manager.data_dir(), &copied)?;
        let started = std::time::Instant::now();
        let mut recover = recover_command(&copied, &["--group-id", group])?.spawn()?;
        // The first round measures how long a recovery takes. Later rounds kill it at a random point.
        if round == 0 {
            ensure!(recover.wait().await?.success());
            duration = started.elapsed();
        } else {
            tokio::time::sleep(duration.mul_f64(random.random_range(0.2..1.1))).await;
            let _ = recover.start_kill();
            recover.wait().await?;
        }
        let found = inspect(&copied).await?;
        let is_recovered = found["group_id"] != group;
        outcomes[usize::from(is_recovered)] += 1;
        let last = old["last_index"].as_u64().context("an index")?;
        let current = found["last_index"].as_u64().context("an index")?;
        assert_eq!(
            found["epoch"],
            1 + u64::from(is_recovered),
            "round {round}: {found}"
        );
        // The new group's index must exceed the old one's, so that clients of the old group do not mistake new entries for known
        // ones.
        let is_index_valid = if is_recovered {
            current > last
        } else {
            current == last
        };
        assert!(is_index_valid, "round {round}: {found}, and before {old}");
        let current_group = found["group_id"].as_str().context("a group")?;
        let output = recover_command(&copied, &["--group-id", current_group])?
            .output()
            .await?;
        ensure!(output.status.success(), "round {round} cannot be repeated");
        std::fs::remove_dir_all(copied)?;
    }
    println!(
        "{} times the old group, {} times the new",
        outcomes[0], outcomes[1]
    );
    Ok(())
}
