//! Managers of this version beside those of earlier ones: programs from `KRAKEND_PREVIOUS_BIN`, else the same program, told not
//! to know its newest feature level. `server/raft/tests/all/formats.rs` holds what a group that is held at a level may write.

mod nodes;
mod stored;

use anyhow::{Result, ensure};
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::wait::{Seen, until};
use serde_json::{Value, json};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::common;
use crate::group::{Group, LIMIT, problem};
use crate::operator::says_through;

/// What a manager runs is a link, so that it can be exchanged.
const PROGRAM: &str = "program";

fn runs(home: &Path, program: &Path) -> Result<PathBuf> {
    let link = home.join(PROGRAM);
    let _ = std::fs::remove_file(&link);
    std::os::unix::fs::symlink(program, &link)?;
    Ok(link)
}

/// The directories with the programs of earlier releases, oldest first.
fn releases() -> Vec<PathBuf> {
    let dirs = std::env::var_os("KRAKEND_PREVIOUS_BIN");
    dirs.iter().flat_map(std::env::split_paths).collect()
}

/// The managers of earlier versions; none where there are none to be had.
fn earlier(dir: &Path, own: &Path) -> Result<Vec<PathBuf>> {
    let released = releases()
        .into_iter()
        .map(|it| it.join("krakend-cluster-manager"));
    let released: Vec<_> = released.collect();
    // Programs that are built for use cannot be told to forget a level.
    if !released.is_empty() || !cfg!(debug_assertions) {
        return Ok(released);
    }
    let program = dir.join("earlier-manager");
    let text = format!(
        "#!/bin/sh\nKRAKEND_FORGOTTEN_LEVELS=1 exec '{}' \"$@\"\n",
        own.display()
    );
    std::fs::write(&program, text)?;
    std::fs::set_permissions(&program, Permissions::from_mode(0o755))?;
    Ok(vec![program])
}

async fn exchange(group: &mut Group, at: usize, program: &Path) -> Result<()> {
    group.kill(at).await?;
    runs(&group.managers[at].dir, program)?;
    group.restart(at)
}

/// A write and a linearizable read through every manager.
async fn works(group: &Group, what: &str) -> Result<()> {
    for at in 0..group.managers.len() {
        let name = format!("{what} {at}");
        let made = until(&name, LIMIT, || async {
            let body = json!({ "name": &name, "role": "viewer" });
            let ask = Ask::json("POST", "/v1/tokens", &body).header("idempotency-key", &name);
            group.ask(at, ask).await?.ok().map(Seen::Yes)
        });
        made.await?;
        let asks = ["/v1/tokens", "/v1/fleets/default/versions/1"];
        for ask in asks {
            let answer = group.ask(at, Ask::get(ask)).await?.ok()?.json()?;
            ensure!(answer.is_object(), "{answer}");
        }
        let tokens = group.ask(at, Ask::get("/v1/tokens")).await?.ok()?.json()?;
        ensure!(tokens.to_string().contains(&name), "{tokens}");
    }
    Ok(())
}

async fn level(group: &Group) -> Result<Value> {
    let ask = Ask::get("/v1/feature-level");
    group.ask(0, ask).await?.ok()?.json()
}

/// With the command line. Only the leader hears what each manager supports.
async fn raised_through_a_follower(group: &Group, newest: &Value) -> Result<()> {
    let follower = group.follower().await?;
    let supports = format!("supports {newest}");
    until("a follower tells what all support", LIMIT, || async {
        let table = says_through(group, follower, &["feature-level", "status"])?;
        Ok(match table.matches(&supports).count() {
            3 => Seen::Yes(()),
            _ => Seen::No(table),
        })
    })
    .await?;
    let said = says_through(group, follower, &["feature-level", "raise"])?;
    ensure!(said.contains(&format!("level is {newest}")), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_goes_forth_and_back_while_its_level_is_held() -> Result<()> {
    let own = jepsen_like_tests::options::sibling_bin_dir()?.join("krakend-cluster-manager");
    let dir = tempfile::tempdir()?;
    let programs = earlier(dir.path(), &own)?;
    if programs.is_empty() {
        common::say_skipped(
            "managers of two versions: KRAKEND_PREVIOUS_BIN names no earlier programs",
        );
    }
    for earlier in programs {
        println!("beside {}", earlier.display());
        goes_forth_and_back(earlier, own.clone()).await?;
    }
    Ok(())
}

async fn goes_forth_and_back(earlier: PathBuf, own: PathBuf) -> Result<()> {
    let mut group = Group::start_with(3, |home, _| runs(home, &earlier)).await?;
    group.publish(0).await?;
    works(&group, "all of the earlier version").await?;
    let held = until("the level that a new group begins with", LIMIT, || async {
        let seen = level(&group).await?;
        Ok(match seen["level"] == seen["supported"] {
            true => Seen::Yes(seen["level"].clone()),
            false => Seen::No(seen.to_string()),
        })
    });
    let held = held.await?;
    let raise = |to: &Value| Ask::json("POST", "/v1/feature-level", &json!({ "level": to }));
    for at in 0..3 {
        exchange(&mut group, at, &own).await?;
        works(&group, &format!("{} of this version", at + 1)).await?;
        let supported = group.ask(at, Ask::get("/v1/feature-level")).await?.ok()?;
        let supported = supported.json()?["supported"].clone();
        ensure!(supported.as_u64() > held.as_u64(), "{supported} and {held}");
        if at < 2 {
            problem(
                &group.ask(at, raise(&supported)).await?,
                409,
                "not-supported",
            )?;
        }
    }
    let leads = group.leader().await?;
    group.kill(leads).await?;
    group.restart(leads)?;
    works(&group, "after a failover").await?;
    ensure!(
        level(&group).await?["level"] == held,
        "nobody raises it by itself"
    );
    for at in 0..3 {
        exchange(&mut group, at, &earlier).await?;
        works(&group, &format!("{} went back", at + 1)).await?;
    }
    for at in 0..3 {
        exchange(&mut group, at, &own).await?;
    }
    works(&group, "all of this version again").await?;
    let newest = level(&group).await?["supported"].clone();
    raised_through_a_follower(&group, &newest).await?;
    exchange(&mut group, 2, &earlier).await?;
    // It ends at once where its state knows of the level already, else the others refuse it by name.
    let log = group.managers[2].log();
    let refusal = format!("feature level {newest}");
    until("who is too old for the level is told so", LIMIT, || async {
        let log = std::fs::read_to_string(&log)?;
        Ok(match log.contains(&refusal) {
            true => Seen::Yes(()),
            false => Seen::No(log.lines().last().unwrap_or_default().to_owned()),
        })
    })
    .await
}
