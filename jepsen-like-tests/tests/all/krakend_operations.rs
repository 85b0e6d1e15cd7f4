//! What operators do with single nodes, where a real KrakenD serves behind the node's front door.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::Backend;
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::options::find_krakend;
use jepsen_like_tests::ports;
use jepsen_like_tests::wait::{Seen, until};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::group::{Group, LIMIT};
use crate::operator::{cli, says};
use crate::pool::Pool;
use crate::{common, group};

/// The file from which the newest KrakenD of a node was started.
fn gateway_file(pool: &Pool) -> Result<PathBuf> {
    let mut dirs = vec![pool.data(0)];
    let mut found = Vec::new();
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let number = name.strip_prefix("gateway-").map(str::to_owned);
            let number = number.and_then(|it| it.strip_suffix(".json")?.parse::<u32>().ok());
            match number {
                Some(number) => found.push((number, path)),
                None if path.is_dir() => dirs.push(path),
                None => {}
            }
        }
    }
    let newest = found.into_iter().max();
    newest.map(|(_, path)| path).context("no gateway-N.json")
}

async fn user_is_served(pool: &Pool) -> Result<()> {
    until("KrakenD serves", LIMIT, || async {
        let answer = Ask::get("/users/7").send(pool.public(0), LIMIT).await?;
        Ok(match answer.status.as_u16() {
            200 => Seen::Yes(()),
            other => Seen::No(format!("{other}: {}", answer.excerpt())),
        })
    })
    .await
}

async fn health_is(pool: &Pool, wanted: u16) -> Result<()> {
    until(
        &format!("the health path answers {wanted}"),
        LIMIT,
        || async {
            let answer = Ask::get("/__health").send(pool.public(0), LIMIT).await?;
            Ok(match answer.status.as_u16() {
                found if found == wanted => Seen::Yes(()),
                found => Seen::No(found.to_string()),
            })
        },
    )
    .await
}

async fn event(group: &Group, kind: &str) -> Result<()> {
    until(&format!("an event {kind}"), LIMIT, || async {
        let list = group.ask(0, Ask::get("/v1/events?history=true&limit=200"));
        let list = list.await?.ok()?.json()?;
        let mut events = list["events"].as_array().into_iter().flatten();
        Ok(match events.any(|event| event["kind"] == kind) {
            true => Seen::Yes(()),
            false => Seen::No(list.to_string().chars().take(200).collect()),
        })
    })
    .await
}

async fn version(group: &Group, number: u64) -> Result<Value> {
    let path = format!("/v1/fleets/default/versions/{number}");
    group.ask(0, Ask::get(path)).await?.ok()?.json()
}

/// Requests without a pause, none of which may fail; how many there were.
fn traffic(pool: &Pool, stop: Arc<AtomicBool>) -> tokio::task::JoinHandle<Result<u64>> {
    let public = pool.public(0);
    tokio::spawn(async move {
        let mut count = 0;
        while !stop.load(Ordering::SeqCst) {
            let answer = Ask::get("/users/7").send(public, LIMIT).await?;
            ensure!(answer.status == 200, "{}", answer.excerpt());
            count += 1;
        }
        Ok(count)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_krakend_is_drained_restarted_read_and_its_edited_file_adopted() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        common::skip("no krakend on the PATH or in KRAKEND_BIN: run `cargo xtask setup`");
        return Ok(());
    };
    let group = Group::start(3).await?;
    let pool = Pool::start_krakend(&group, 1, &krakend).await?;
    pool.all_joined(LIMIT).await?;
    let backend = Backend::start(ports::reserve_many(1)?[0]).await?;
    let document = json!({
        "version": 3, "name": "Sample", "timeout": "2s",
        "endpoints": [{
            "endpoint": "/users/{id}",
            "backend": [{"host": [backend.url()], "url_pattern": "/users/{id}"}]
        }],
        "extra_config": {"router": {"return_error_msg": true}},
    });
    pool.publish_document(&group, &document).await?;
    user_is_served(&pool).await?;
    let node = group.ask(0, Ask::get("/v1/nodes")).await?.ok()?.json()?;
    ensure!(node["nodes"][0]["gateway"] == "krakend", "{node}");

    // Drained: balancers are told, requests that come are served.
    says(&group, &["nodes", "drain", "node-1"])?;
    health_is(&pool, 503).await?;
    user_is_served(&pool).await?;
    ensure!(says(&group, &["nodes"])?.contains("active, draining"));
    says(&group, &["nodes", "undrain", "node-1"])?;
    health_is(&pool, 200).await?;

    // Restarted under traffic: another process from another file, and no request is lost.
    let before = gateway_file(&pool)?;
    let stop = Arc::new(AtomicBool::new(false));
    let running = traffic(&pool, stop.clone());
    for _ in 0..2 {
        says(&group, &["nodes", "restart", "node-1"])?;
    }
    stop.store(true, Ordering::SeqCst);
    ensure!(running.await?? > 0, "no request met a restart");
    ensure!(gateway_file(&pool)? != before, "the same process runs on");
    event(&group, "gateway_restarted").await?;

    // The newest lines of the node and of KrakenD itself.
    let path = format!("/v1/nodes/{}/log?lines=200", pool.id(0));
    let log = group.ask(0, Ask::get(path)).await?.ok()?.json()?;
    let lines = log["lines"].as_array().context("lines")?;
    for source in ["krakend-node", "KRAKEND"] {
        let told = lines.iter().any(|line| line["source"] == source);
        ensure!(told, "no line of {source} in {log}");
    }
    let said = says(&group, &["nodes", "log", "node-1", "-n", "200"])?;
    ensure!(
        said.matches("Listening on port").count() >= 3,
        "not a line of each of the three processes in\n{said}"
    );

    // What it served is counted, bytes as well, and calls to its backend over time.
    until("the statistics have its endpoint", LIMIT, || async {
        let said = says(&group, &["stats", "--node", "node-1", "--order", "bytes"])?;
        let row = said.lines().find(|line| line.contains("/users/{id}"));
        let counted = row.is_some_and(|row| !row.contains(" 0 B") && said.contains(" sent;"));
        Ok(if counted {
            Seen::Yes(())
        } else {
            Seen::No(said)
        })
    })
    .await?;
    let said = says(&group, &["stats", "--backend", "/users/{id}"])?;
    let minute = said.lines().rfind(|line| line.contains("no data"));
    ensure!(
        minute.is_some_and(|row| row.starts_with("20")),
        "no minute with calls, and time-outs that KrakenD does not tell:\n{said}"
    );

    // The stream tells the figures of the fleet that is asked for.
    says(&group, &["fleets", "create", "other"])?;
    let mine = group::live(&group, 0, "default").await?;
    let rate = &mine["statistics"]["now_requests_per_s"];
    ensure!(rate.is_number(), "{mine}");
    let other = group::live(&group, 0, "other").await?;
    ensure!(
        other["statistics"]["now_requests_per_s"].is_null(),
        "{other}"
    );

    // A file that was edited by hand becomes the next version, without what the node writes into it.
    let nothing = cli(&group, &["config", "adopt", "node-1"])?;
    let words = String::from_utf8_lossy(&nothing.stderr).into_owned();
    ensure!(words.contains("nothing differs"), "{words}");
    let file = gateway_file(&pool)?;
    let mut edited: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    edited["timeout"] = json!("7s");
    edited["extra_config"]["router"]["return_error_msg"] = json!(false);
    std::fs::write(&file, serde_json::to_vec(&edited)?)?;
    event(&group, "drift_found").await?;
    says(
        &group,
        &["config", "adopt", "node-1", "-m", "kept", "--wait"],
    )?;
    let adopted = version(&group, 2).await?;
    let mut wanted = document.clone();
    wanted["timeout"] = json!("7s");
    wanted["extra_config"]["router"]["return_error_msg"] = json!(false);
    ensure!(
        adopted["document"] == wanted && adopted["message"] == "kept",
        "{adopted}"
    );
    event(&group, "drift_gone").await?;
    user_is_served(&pool).await
}
