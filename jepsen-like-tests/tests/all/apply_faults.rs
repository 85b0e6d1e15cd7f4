//! Kills leaders and clients during concurrent applies, and expects to find one file's state.

use std::time::Duration;

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Map, Value, json};

use crate::common;
use crate::group::{ManagerGroup, TIMEOUT};

const MANAGERS: usize = 3;
const FLEETS: usize = 4;
const ROUNDS: usize = 9;

/// Each file has its own target in one fleet. So any two leave some resources equal, which
/// revisions of single resources would let them mix.
fn file(number: usize) -> Value {
    let fleets = (0..FLEETS).map(|fleet| {
        let target = if fleet == number { 98.0 } else { 99.0 };
        let objectives = (0..10).map(|name| (format!("o{name}"), json!({"target": target})));
        (
            format!("f{fleet}"),
            json!({"objectives": Map::from_iter(objectives)}),
        )
    });
    json!({"fleets": Map::from_iter(fleets)})
}

fn targets(installation: &Value) -> Vec<&Value> {
    let fleets = (0..FLEETS).map(|fleet| &installation["fleets"][format!("f{fleet}")]);
    let objectives = fleets.flat_map(|fleet| fleet["objectives"].as_object().into_iter().flatten());
    objectives
        .map(|(_, objective)| &objective["target"])
        .collect()
}

async fn ensure_one_file(group: &ManagerGroup, manager: usize, files: &[Value]) -> Result<()> {
    let dump = until("a manager dumps the installation", TIMEOUT, || async {
        Ok(match group.get(manager, "/v1/installation").await {
            Ok(dump) => PollResult::Ready(dump),
            Err(error) => PollResult::Pending(error.to_string()),
        })
    })
    .await?;
    let found = targets(&dump);
    ensure!(
        files.iter().any(|file| targets(file) == found),
        "a mixture: {found:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_applies_leave_one_file_whoever_is_killed() -> Result<()> {
    let seed = common::random_seed();
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut group = ManagerGroup::start(MANAGERS).await?;
    group.wait_for_newest_level().await?;
    // The last file has no fleet of its own.
    let files = Vec::from_iter((0..=FLEETS).map(file));
    let apply = |number: usize| HttpRequest::json("PUT", "/v1/installation", &files[number]);
    for round in 0..ROUNDS {
        until("the common file is applied", TIMEOUT, || async {
            let response = group.request(round % MANAGERS, apply(FLEETS)).await;
            let response = response.and_then(|response| response.ok());
            Ok(PollResult::ready_if(
                response.is_ok(),
                format!("{:?}", response.err()),
            ))
        })
        .await?;
        let leader = group.leader().await?;
        let clients =
            (0..FLEETS).map(|number| group.spawn_request(number % MANAGERS, apply(number)));
        let clients = Vec::from_iter(clients);
        // The fault comes at a random point of the applies.
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..300))).await;
        match round % 3 {
            0 => group.kill(leader).await?,
            1 => clients.iter().for_each(|client| client.abort()),
            _ => {}
        }
        let survivor = (leader + 1) % MANAGERS;
        ensure_one_file(&group, survivor, &files).await?;
        for client in clients {
            let response = client.await;
            if round % 3 == 2 {
                response??.ok()?;
            }
        }
        if round % 3 == 0 {
            group.restart(leader)?;
        }
        ensure_one_file(&group, leader, &files).await?;
    }
    Ok(())
}
