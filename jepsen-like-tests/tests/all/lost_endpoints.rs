//! A version without the endpoints that clients use: said before, noticed after, and taken back.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    backend::Backend,
    http::Ask,
    ports,
    wait::{Seen, until},
};
use serde_json::{Value, json};

use crate::group::{Group, LIMIT};
use crate::operator::{cli, command, says};
use crate::pool::Pool;

fn write(group: &Group, name: &str, endpoints: &[&str], backend: &str) -> Result<String> {
    let endpoints = endpoints.iter().map(|endpoint| {
        json!({ "endpoint": endpoint, "backend": [{ "url_pattern": "/users/1", "host": [backend] }] })
    });
    let document = json!({ "version": 3, "endpoints": endpoints.collect::<Vec<_>>() });
    let file = group.dir.path().join(name);
    std::fs::write(&file, document.to_string())?;
    Ok(file.display().to_string())
}

async fn ask_gateway(pool: &Pool, path: &str, times: usize, status: u16) -> Result<()> {
    for _ in 0..times {
        let answer = Ask::get(path).send(pool.public(0), LIMIT).await?;
        ensure!(
            answer.status.as_u16() == status,
            "{path}: {}",
            answer.status
        );
    }
    Ok(())
}

/// The alarm of this kind, once there is one, or once there is none.
async fn alarm(group: &Group, kind: &str, wanted: bool) -> Result<Value> {
    until(&format!("{kind}: {wanted}"), LIMIT, || async {
        let status = group.status(0).await?;
        let alarms = status["alarms"].as_array().context("alarms")?;
        let found = alarms.iter().find(|it| it["kind"] == kind);
        Ok(match found.is_some() == wanted {
            true => Seen::Yes(found.cloned().unwrap_or_default()),
            false => Seen::No(status["alarms"].to_string()),
        })
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_for_endpoints_that_a_version_took_away_are_an_alarm_with_the_way_back()
-> Result<()> {
    let group = Group::start(1).await?;
    let backend = Backend::start(ports::reserve_many(1)?[0]).await?;
    let pool = Pool::start(&group, 1).await?;
    let good = write(
        &group,
        "good.json",
        &["/orders/{id}", "/kept"],
        &backend.url(),
    )?;
    let bad = write(&group, "bad.json", &["/kept"], &backend.url())?;
    says(&group, &["config", "publish", &good, "--wait"])?;
    ask_gateway(&pool, "/orders/7", 20, 200).await?;
    until("the requests are counted", LIMIT, || async {
        let ask = Ask::get("/v1/statistics?range_s=600");
        let counted = group.ask(0, ask).await?.ok()?.json()?;
        Ok(match counted["totals"]["requests"] == 20 {
            true => Seen::Yes(()),
            false => Seen::No(counted["totals"].to_string()),
        })
    })
    .await?;

    // Nobody is asked where there is no terminal, and it is said all the same.
    let published = cli(&group, &["config", "publish", &bad, "--wait"])?;
    ensure!(published.status.success(), "{}", published.status);
    let said = String::from_utf8_lossy(&published.stderr);
    ensure!(said.contains("- GET /orders/{id}: 20"), "{said}");

    ask_gateway(&pool, "/orders/8", 20, 404).await?;
    ask_gateway(&pool, "/.env", 3, 404).await?;
    let alarm = alarm(&group, "endpoints-gone", true).await?;
    let message = alarm["message"].as_str().context("a message")?;
    ensure!(
        message.contains("GET /orders/{id}")
            && message.contains("it began with v2")
            && message.contains("`krakend-cluster-manager config rollback 1`"),
        "{message}"
    );
    let status = cli(&group, &["status"])?;
    ensure!(status.status.code() == Some(2), "{}", status.status);

    let raised = group.messages(0, "alarm_raised").await?.join("\n");
    ensure!(
        raised.contains("alarm endpoints-gone raised: fleet default"),
        "{raised}"
    );

    let back = says(&group, &["config", "rollback", "--wait"])?;
    ensure!(back.contains("the content of v1 again"), "{back}");
    ask_gateway(&pool, "/orders/9", 5, 200).await?;
    self::alarm(&group, "endpoints-gone", false).await?;
    let cleared = group.messages(0, "alarm_cleared").await?;
    ensure!(cleared == ["alarm endpoints-gone cleared"], "{cleared:?}");
    Ok(())
}

/// What a person at a terminal reads, who types this.
fn at_a_terminal(group: &Group, arguments: &[&str], typed: &str) -> Result<(Option<i32>, String)> {
    let plain = command(group, arguments)?;
    let words = std::iter::once(plain.get_program()).chain(plain.get_args());
    let line: Vec<_> = words.map(|it| it.to_string_lossy().into_owned()).collect();
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &line.join(" "), "/dev/null"]);
    for (key, value) in plain.get_envs() {
        match value {
            Some(value) => terminal.env(key, value),
            None => terminal.env_remove(key),
        };
    }
    let terminal = terminal.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = terminal.spawn().context("script, of bsdutils")?;
    let mut input = process.stdin.take().context("its input")?;
    input.write_all(typed.as_bytes())?;
    // Its end would end the program before it has read.
    let output = process.wait_with_output()?;
    drop(input);
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok((output.status.code(), said))
}

#[tokio::test(flavor = "multi_thread")]
async fn at_a_terminal_somebody_has_to_agree_before_endpoints_go() -> Result<()> {
    let group = Group::start(1).await?;
    let backend = "http://127.0.0.1:8000";
    let (good, bad) = (
        write(&group, "good.json", &["/orders", "/kept"], backend)?,
        write(&group, "bad.json", &["/kept"], backend)?,
    );
    says(&group, &["config", "publish", &good])?;
    let publish = ["config", "publish", bad.as_str()];
    let newest = || says(&group, &["config", "list", "--limit", "1"]);

    let (code, said) = at_a_terminal(&group, &publish, "n\n")?;
    ensure!(code == Some(1), "{code:?}: {said}");
    ensure!(
        said.contains("- GET /orders: none") && said.contains("nothing was published"),
        "{said}"
    );
    ensure!(newest()?.contains("v1"));
    let (code, said) = at_a_terminal(&group, &publish, "y\n")?;
    ensure!(code == Some(0) && newest()?.contains("v2"), "{said}");

    says(&group, &["config", "rollback", "1"])?;
    let (code, said) = at_a_terminal(&group, &[&publish[..], &["--yes"]].concat(), "")?;
    ensure!(code == Some(0) && !said.contains("[y/N]"), "{said}");

    // Nobody has seen the newest serve well, so there is nothing to ask.
    until("it goes back", LIMIT, || async {
        let (code, said) = at_a_terminal(&group, &["config", "rollback"], "")?;
        // The manager looks at its versions once in a second.
        Ok(match code == Some(0) && said.contains(" again") {
            true => Seen::Yes(()),
            false => Seen::No(said),
        })
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_content_again_makes_no_version_and_is_a_success() -> Result<()> {
    let group = Group::start(1).await?;
    let backend = "http://127.0.0.1:8000";
    let file = write(&group, "one.json", &["/a"], backend)?;
    says(&group, &["config", "publish", &file])?;
    // Other blanks are no other content.
    let document: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    std::fs::write(&file, serde_json::to_string_pretty(&document)?)?;
    let said = says(&group, &["config", "publish", &file])?;
    ensure!(said.starts_with("unchanged: v1 "), "{said}");

    let publish = |parent: &'static str| {
        let ask = Ask::json("POST", "/v1/fleets/default/versions", &document);
        group.ask(
            0,
            ask.header(
                if parent == "*" {
                    "if-none-match"
                } else {
                    "if-match"
                },
                parent,
            ),
        )
    };
    let answer = publish("*").await?;
    ensure!(answer.status.as_u16() == 201, "{}", answer.excerpt());
    let body = answer.json()?;
    ensure!(body["number"] == 1 && body["unchanged"] == true, "{body}");

    let other = write(&group, "other.json", &["/b"], backend)?;
    says(&group, &["config", "publish", &other])?;
    let said = says(&group, &["config", "publish", &file, "-m", "back"])?;
    ensure!(said.starts_with("published v3 "), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_is_prepared_for_the_gateway_that_its_nodes_will_run() -> Result<()> {
    let group = Group::start(1).await?;
    let document = json!({ "version": 3, "endpoints": [], "extra_config": {
        "plugin/http-server": { "name": ["own"] }
    } });
    let file = group.dir.path().join("plugin.json").display().to_string();
    std::fs::write(&file, document.to_string())?;
    let create =
        |name: &str, more: &[&str]| says(&group, &[&["fleets", "create", name], more].concat());
    create("open", &[])?;
    create("real", &["--gateway", "krakend"])?;
    create("inside", &["--gateway", "embedded"])?;
    let publish = |fleet: &str| cli(&group, &["config", "publish", &file, "--fleet", fleet]);

    let open = publish("open")?;
    let said = String::from_utf8_lossy(&open.stdout).into_owned();
    ensure!(
        open.status.success(),
        "{}",
        String::from_utf8_lossy(&open.stderr)
    );
    ensure!(said.contains("for nodes with a KrakenD only"), "{said}");
    let real = publish("real")?;
    let said = String::from_utf8_lossy(&real.stdout).into_owned();
    ensure!(
        real.status.success() && !said.contains("KrakenD only"),
        "{said}"
    );
    ensure!(!publish("inside")?.status.success());
    Ok(())
}
