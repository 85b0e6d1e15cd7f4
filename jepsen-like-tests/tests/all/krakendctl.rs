//! Tests where `krakendctl` differs from the manager's program, and that a manager serves its handbook.

use std::process::Command;

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use serde_json::json;

use crate::group::{ManagerGroup, TIMEOUT, header};
use crate::operator::cli_stdout;

/// Runs the client in the group's directory, expects this exit code, and returns all output.
fn krakendctl(group: &ManagerGroup, line: &str, code: i32) -> Result<String> {
    let output = Command::new(sibling_bin_dir()?.join("krakendctl"))
        .args(line.split(' '))
        .current_dir(group.dir.path())
        .env_clear()
        .env("KRAKEND_CM_SERVER", format!("http://{}", group.http(0)))
        .env("KRAKEND_CM_TOKEN", &group.token)
        .output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(
        output.status.code() == Some(code),
        "`{line}`: {}: {text}",
        output.status
    );
    Ok(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_script_is_refused_and_a_fleet_without_a_policy_is_offered_one() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    let bundle = group.dir.path().join("bundle");
    std::fs::create_dir(&bundle)?;
    let document = json!({"version": 3, "endpoints": [{
        "endpoint": "/a",
        "extra_config": {"modifier/lua-proxy": {"sources": ["a.lua"], "pre": "x = 1"}},
        "backend": [{"host": ["http://127.0.0.1:10"], "url_pattern": "/"}],
    }]});
    std::fs::write(bundle.join("krakend.json"), document.to_string())?;
    std::fs::write(bundle.join("a.lua"), "function (")?;
    for line in ["config check bundle", "config publish bundle"] {
        let refusal = krakendctl(&group, line, 1)?;
        ensure!(refusal.contains("a.lua is not valid Lua"), "{refusal}");
    }

    std::fs::write(bundle.join("a.lua"), "y = 1")?;
    krakendctl(&group, "config publish bundle", 0)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn it_saves_a_backup_and_its_messages_name_the_right_program() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    krakendctl(&group, "snapshot save cluster.backup", 0)?;
    let backup = group
        .dir
        .path()
        .join("cluster.backup")
        .display()
        .to_string();
    ensure!(cli_stdout(&group, &["snapshot", "inspect", &backup])?.contains("verified"));

    let refusal = krakendctl(&group, "snapshot restore cluster.backup --data-dir d", 1)?;
    ensure!(
        refusal.contains("run it with krakend-cluster-manager"),
        "{refusal}"
    );
    let missing = krakendctl(&group, "incidents ack 7", 1)?;
    ensure!(
        missing.starts_with("krakendctl: ") && missing.contains("`krakendctl incidents --all`"),
        "{missing}"
    );

    krakendctl(&group, "fleets create shop", 0)?;
    std::fs::write(
        group.dir.path().join("profiles.yml"),
        "current: a\nprofiles: {a: {fleet: shop}}",
    )?;
    let frozen = krakendctl(&group, "fleets freeze --config profiles.yml", 0)?;
    ensure!(frozen.contains("fleet shop is frozen"), "{frozen}");
    let refused = krakendctl(&group, "revocations add sub a --wait", 1)?;
    ensure!(refused.contains("select one of shop"), "{refused}");
    let revoked = krakendctl(&group, "revocations add sub a --fleet default", 0)?;
    ensure!(revoked.contains("fleet default has no nodes"), "{revoked}");
    for listing in ["stats", "queue", "teams", "config list"] {
        let empty = krakendctl(&group, &format!("{listing} --config profiles.yml"), 0)?;
        ensure!(
            empty.contains("in fleet shop") && !empty.contains("no nodes"),
            "{empty}"
        );
    }
    let frozen = krakendctl(
        &group,
        "fleets freeze --config profiles.yml --fleet default",
        0,
    )?;
    ensure!(
        frozen.contains("`fleets unfreeze --fleet default`"),
        "{frozen}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_serves_its_handbook_without_a_token() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let get = async |path: &str| HttpRequest::get(path).send(group.http(0), TIMEOUT).await;
    for (path, expected) in [
        ("/docs", "How-to guides"),
        ("/docs/", "How-to guides"),
        (
            "/docs/search?q=restore+a%20backup",
            r#"<article><a href="/docs/guides/restore#"#,
        ),
    ] {
        let page = get(path).await?.ok()?;
        ensure!(
            String::from_utf8_lossy(&page.body).contains(expected),
            "{path}"
        );
    }
    let picture = get("/docs/images/dashboard.png").await?.ok()?;
    ensure!(header(&picture, "content-type")? == "image/png");
    let runbook = get("/docs/runbook/no-leader").await?;
    ensure!(header(&runbook, "location")? == "/docs/runbooks/managers#no-leader");
    ensure!(get("/docs/nothing").await?.status == 404);
    Ok(())
}
