//! What is said of a document before it is published, by the KrakenD that would serve it.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::{Answer, Ask};
use jepsen_like_tests::options::find_krakend;
use serde_json::{Value, json};

use crate::common;
use crate::group::{Group, LIMIT};
use crate::operator::cli;
use crate::pool::Pool;

async fn check(group: &Group, at: usize, document: impl Into<Vec<u8>>) -> Result<Answer> {
    let ask = Ask::get("/v1/fleets/default/check?allow_warnings=true")
        .with_body("POST", document.into().into());
    group.ask(at, ask).await
}

fn document(pattern: &str) -> Value {
    let backend = json!({ "host": ["http://127.0.0.1:8000"], "url_pattern": pattern });
    json!({ "version": 3, "endpoints": [{ "endpoint": "/a", "backend": [backend] }] })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_s_own_krakend_judges_whichever_manager_is_asked() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        common::skip("no krakend on the PATH or in KRAKEND_BIN: run `cargo xtask setup`");
        return Ok(());
    };
    let group = Group::start(3).await?;
    let mut pool = Pool::start_krakend(&group, 2, &krakend).await?;
    pool.all_joined(LIMIT).await?;
    for at in 0..3 {
        let good = check(&group, at, document("/b").to_string()).await?.ok()?;
        ensure!(good.json()? == json!([]), "{}", good.excerpt());
        let bad = check(&group, at, document("/{x}").to_string()).await?;
        ensure!(bad.status == 422, "{}", bad.excerpt());
        let finding = bad.json()?["findings"][0].clone();
        let message = finding["message"].as_str().context("a message")?;
        ensure!(
            message.contains(" on node-")
                && message.contains(": undefined output param 'x'! endpoint: GET /a"),
            "{message}"
        );
        ensure!(
            finding["pointer"] == "/endpoints/0/backend/0/url_pattern",
            "{finding}"
        );
    }
    takes_what_krakend_takes(&group, &krakend).await?;

    // Nobody is left to ask: what is known here judges, and says so.
    for at in 0..2 {
        pool.kill(at).await?;
    }
    let alone = check(&group, 0, document("/b").to_string()).await?.ok()?;
    ensure!(
        alone.json()?[0]["code"] == "krakend-not-asked",
        "{}",
        alone.excerpt()
    );
    Ok(())
}

/// Takes out what needs files of its author's machine: plugins and certificates.
fn portable(document: &mut Value) {
    match document {
        Value::Object(map) => {
            map.retain(|key, _| {
                !["plugin", "tls"].contains(&key.as_str()) && !key.starts_with("plugin/")
            });
            map.values_mut().for_each(portable);
        }
        Value::Array(items) => items.iter_mut().for_each(portable),
        _ => {}
    }
}

/// The configurations of real projects, as skeletons.
async fn takes_what_krakend_takes(group: &Group, krakend: &Path) -> Result<()> {
    let folder =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/gateway/tests/documents/skeletons");
    let copies = tempfile::tempdir()?;
    let mut compared = 0;
    for entry in std::fs::read_dir(folder)? {
        let original = entry?.path();
        let mut document: Value = serde_json::from_slice(&std::fs::read(&original)?)?;
        portable(&mut document);
        let file = copies.path().join("krakend.json");
        std::fs::write(&file, document.to_string())?;
        let mut run = Command::new(krakend);
        let theirs = run.arg("check").arg("-c").arg(&file).output()?.status;
        let ours = check(group, compared % 3, std::fs::read(&file)?).await?;
        ensure!(
            theirs.success() == (ours.status == 200),
            "{}: KrakenD ends with {theirs}, the fleet says {}",
            original.display(),
            ours.excerpt()
        );
        compared += 1;
    }
    ensure!(compared == 40, "{compared} skeletons");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_missing_feature_in_many_places_is_told_once() -> Result<()> {
    let group = Group::start(1).await?;
    let pool = Pool::start(&group, 1).await?;
    pool.all_joined(LIMIT).await?;
    let endpoint = |at: usize| {
        let mut endpoint = document("/b")["endpoints"][0].clone();
        endpoint["endpoint"] = format!("/{at}").into();
        endpoint["extra_config"] = json!({ "plugin/req-resp-modifier": {} });
        endpoint
    };
    let endpoints: Vec<_> = (0..104).map(endpoint).collect();
    let text = json!({ "version": 3, "endpoints": endpoints }).to_string();
    let refused = check(&group, 0, text.clone()).await?.json()?;
    ensure!(refused["findings"].as_array().map(Vec::len) == Some(104));
    let summary = refused["summary"].as_array().context("a summary")?;
    ensure!(
        summary.len() == 1 && summary[0]["count"] == 104,
        "{summary:?}"
    );

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("krakend.json");
    std::fs::write(&file, text)?;
    let told = cli(&group, &["config", "check", &file.to_string_lossy()])?;
    let told = String::from_utf8_lossy(&told.stderr).into_owned();
    ensure!(told.contains("(and in 103 more places)"), "{told}");
    ensure!(
        told.matches("plugin/req-resp-modifier").count() == 1,
        "{told}"
    );
    Ok(())
}
