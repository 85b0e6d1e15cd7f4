//! Tests configuration bundles: configurations made of several files, as users keep them in Git.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use serde_json::{Value, json};

use crate::group::TIMEOUT;
use crate::operator::command;
use crate::test_fleet::{NODES, TestFleet};

/// Only the part before the slash looks like a secret.
const SECRET: &str = "aB3dE5fG7hI9jK1lM2nO4pQ6/of-the-first-day";

fn write(dir: &Path, name: &str, text: &str) -> Result<()> {
    let path = dir.join(name);
    std::fs::create_dir_all(path.parent().context("a directory")?)?;
    Ok(std::fs::write(path, text)?)
}

/// Starts a fleet whose first node runs KrakenD and whose other nodes run the embedded gateway. Each has its own `REGION`
/// variable and secrets directory.
async fn start_mixed_fleet(home: &Path) -> Result<Option<(TestFleet, PathBuf)>> {
    let Some(krakend) = find_krakend() else {
        return Ok(None);
    };
    let fleet = TestFleet::start_with_each_settings(1, |index| {
        let gateway = if index == 0 { "krakend" } else { "embedded" };
        let (krakend, secrets) = (krakend.display(), home.join(format!("secrets-{index}")));
        format!(
            "gateway: {gateway}\nkrakend_bin: {krakend}\nsecrets_dir: {}\nvariables:\n  REGION: region-{index}",
            secrets.display()
        )
    });
    Ok(Some((fleet.await?, krakend)))
}

async fn get_from_all_nodes(fleet: &TestFleet, path: &str) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for index in 0..NODES {
        all.push(
            HttpRequest::get(path)
                .send(fleet.pool.public(index), TIMEOUT)
                .await?
                .ok()?
                .json()?,
        );
    }
    Ok(all)
}

fn script(marker: &str) -> String {
    format!("function mark(answer) answer:data():set('script', '{marker}') end\n")
}

fn spec(status: u16) -> String {
    let out = json!({"status_code": status, "header": {"X-Krakend-Completed": ["true"]}, "schema": {"required": ["script"]}});
    json!({"in": {"url": "http://localhost:8080/echo"}, "out": out}).to_string()
}

/// Fails if any file under `dir`, outside the `gateway` directories, contains the secret. Raft's log files are uncompressed, so
/// the search covers them too.
fn assert_secret_absent(dir: &Path) -> Result<()> {
    for entry in std::fs::read_dir(dir)?.flatten().map(|it| it.path()) {
        if entry.is_dir() && !entry.ends_with("gateway") {
            assert_secret_absent(&entry)?;
        } else if let Ok(bytes) = std::fs::read(&entry) {
            ensure!(
                !String::from_utf8_lossy(&bytes).contains(SECRET),
                "the secret is in {}",
                entry.display()
            );
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn files_variables_secrets_and_specs_reach_both_gateways_and_no_secret_reaches_a_manager()
-> Result<()> {
    let home = tempfile::tempdir()?;
    let Some((mut fleet, _)) = start_mixed_fleet(home.path()).await? else {
        return Ok(());
    };
    let dir = home.path().join("gateway");
    let lua = json!({"sources": ["./lua/mark.lua"], "post": "mark(response.load())"});
    let document = json!({"version": 3, "timeout": "${TIMEOUT:-20s}", "host": ["${BACKEND}"], "endpoints": [
        {"endpoint": "/echo", "backend": [{"url_pattern": "/documents/${REGION}-${secret:api-key}"}], "extra_config": {"modifier/lua-proxy": lua}},
        {"endpoint": "/down", "backend": [{"url_pattern": "/?key=${secret:api-key}", "host": ["http://127.0.0.1:19"]}]},
    ]});
    write(&dir, "krakend.json", &format!("\u{feff}{document:#}\r\n"))?;
    write(&dir, "lua/mark.lua", &script("one"))?;
    write(&dir, "specs/echo.json", &spec(201))?;
    let publish = format!(
        "config publish {} --var BACKEND={} --yes --wait --expect lost-protection:/*",
        dir.display(),
        fleet.backend.url()
    );
    let set_secret = |index: usize, value: &str| {
        write(
            home.path(),
            &format!("secrets-{index}/api-key"),
            &format!("{value}\n"),
        )
    };

    let output = fleet.run(&publish, 3).await?;
    ensure!(output.contains("${secret:api-key} is missing"), "{output}");
    (0..NODES).try_for_each(|index| set_secret(index, SECRET))?;
    let output = fleet.run(&publish, 3).await?;
    ensure!(
        output.contains("specs/echo.json fails: status 200, expected 201"),
        "{output}"
    );
    ensure!(fleet.serving_versions().await? == [1; NODES]);

    write(&dir, "specs/echo.json", &spec(200))?;
    write(&dir, "specs/echo.yml", &spec(200))?;
    let output = fleet.run(&publish, 1).await?;
    ensure!(output.contains("a spec in YAML would not run"), "{output}");
    write(&dir, "specs/echo.yml", "openapi: 3.1.0")?;
    write(
        &dir,
        "specs/api.json",
        &json!({"openapi": "3.1.0"}).to_string(),
    )?;
    fleet.run(&publish, 0).await?;
    write(&dir, "lua/mark.lua", &script("second"))?;
    let output = fleet.run(&publish, 0).await?;
    ensure!(output.contains("~ file ./lua/mark.lua"), "{output}");
    for (index, response) in get_from_all_nodes(&fleet, "/echo")
        .await?
        .iter()
        .enumerate()
    {
        ensure!(
            response["name"] == format!("region-{index}-{SECRET}")
                && response["script"] == "second",
            "{response}"
        );
        HttpRequest::get("/down")
            .send(fleet.pool.public(index), TIMEOUT)
            .await?;
    }
    until(
        "the backends are counted under their references",
        TIMEOUT,
        || async {
            let backends = fleet.get("/v1/statistics?range_s=600").await?["backends"].to_string();
            ensure!(!backends.contains(SECRET), "{backends}");
            let is_listed =
                |index| backends.contains(&format!("region-{index}-${{secret:api-key}}"));
            Ok(PollResult::ready_if((0..NODES).all(is_listed), backends))
        },
    )
    .await?;

    // Adopting a file that was edited on the node keeps its variable, secret and file references.
    let rendered = std::fs::read_dir(fleet.pool.data_dir(0).join("gateway"))?.flatten();
    for file in rendered
        .map(|it| it.path())
        .filter(|it| it.to_string_lossy().ends_with(".json"))
    {
        std::fs::write(
            &file,
            std::fs::read_to_string(&file)?.replace("\"/down\"", "\"/edited\""),
        )?;
    }
    fleet.run("config adopt node-1 --yes --wait", 0).await?;
    let adopted = fleet.run("config export", 0).await?;
    for part in [
        "/edited",
        "${REGION}-${secret:api-key}",
        "./lua/mark.lua",
        "${BACKEND}",
    ] {
        ensure!(
            adopted.contains(part) && !adopted.contains(SECRET),
            "{adopted}"
        );
    }
    assert_secret_absent(fleet.group.dir.path())?;

    (0..NODES).try_for_each(|index| set_secret(index, "rotated"))?;
    ensure!(get_from_all_nodes(&fleet, "/echo").await?[1]["name"] == format!("region-1-{SECRET}"));
    fleet.run("nodes restart --fleet default --wait", 0).await?;
    fleet.run("config rollback 4 --wait", 0).await?;
    fleet.group.kill(0).await?;
    fleet.pool.restart(1).await?;
    until(
        "all serve the first script with the new secret, also without a manager",
        TIMEOUT,
        || async {
            let all = get_from_all_nodes(&fleet, "/echo").await?;
            let is_right = |(index, it): (usize, &Value)| {
                it["name"] == format!("region-{index}-rotated") && it["script"] == "one"
            };
            Ok(PollResult::ready_if(
                all.iter().enumerate().all(is_right),
                format!("{all:?}"),
            ))
        },
    )
    .await
}

/// Runs the unmodified example pipeline with the `path` directories on its `PATH`.
async fn run_pipeline(
    fleet: &TestFleet,
    command_line: &str,
    dir: &Path,
    path: &[&Path],
    code: i32,
) -> Result<String> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/pipeline/gateway.sh");
    let mut pipeline = tokio::process::Command::new(script);
    for (name, value) in command(&fleet.group, &[])?.get_envs() {
        match value {
            Some(value) => pipeline.env(name, value),
            None => pipeline.env_remove(name),
        };
    }
    let bin_dir = sibling_bin_dir()?;
    let default_path = [bin_dir.as_path(), Path::new("/usr/bin"), Path::new("/bin")];
    pipeline.env(
        "PATH",
        std::env::join_paths(path.iter().chain(&default_path))?,
    );
    let mut arguments = command_line.split(' ');
    let step = arguments.next();
    // A step needs only the grant of its name, unless a node must render for lack of a KrakenD.
    if !path.is_empty() {
        let rights = json!({"grant": step, "fleets": ["default"]});
        pipeline.env("KRAKEND_CM_TOKEN", fleet.group.create_token(rights).await?);
    }
    let output = pipeline
        .args(step)
        .arg(dir)
        .args(arguments)
        .env("TIMEOUT", "60s")
        .env("STAGE", "prod")
        .output()
        .await?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(
        output.status.code() == Some(code),
        "{command_line}: {}: {text}",
        output.status
    );
    Ok(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_pipeline_checks_and_publishes_a_template_and_takes_a_bad_one_back()
-> Result<()> {
    let home = tempfile::tempdir()?;
    let Some((fleet, krakend)) = start_mixed_fleet(home.path()).await? else {
        return Ok(());
    };
    let (dir, tools) = (home.path().join("gateway"), home.path().join("tools"));
    let main = r#"{"version": 3, "name": "{{ semverCompare "^1" "1.2.0" }}", "port": {{ env "PORT_OF_SHOP" | default 8080 }}, "host": {{ marshal .service.hosts }}, {{ include "timeout.txt" }},
        "endpoints": [{{ if eq (env "STAGE") "prod" }}{{ template "endpoint.tmpl" .service }}{{ end }}]}"#;
    let endpoint = r#"{"endpoint": "/users/{id}", "backend": [{"url_pattern": "{{ .path }}/{{ env "REGION" }}"}]}"#;
    let settings = |path: &str| json!({"hosts": [fleet.backend.url()], "path": path}).to_string();
    write(&dir, "krakend.tmpl", main)?;
    write(&dir, "templates/endpoint.tmpl", endpoint)?;
    write(&dir, "partials/timeout.txt", r#""timeout": "20s""#)?;
    write(&dir, "settings/service.json", &settings("/documents"))?;
    let git = |line: &str| {
        std::process::Command::new("git")
            .current_dir(&dir)
            .args(line.split(' '))
            .output()
    };
    git("init")?;
    git("-c user.name=maria -c user.email=maria@example.org commit --allow-empty -m Regions")?;
    fleet
        .run("fleets policy --canary 1 --verify 2s --on-failure halt", 0)
        .await?;
    let _clients = crate::test_fleet::clients::LoadClients::start(
        &fleet.pool,
        &[crate::test_fleet::clients::ClientBehaviour::KeepAlive(
            "/users/{id}",
            20,
        )],
    );

    // The template uses a function that only KrakenD has, so a pipeline without KrakenD has a node render it.
    let output = run_pipeline(&fleet, "check", &dir, &[], 0).await?;
    ensure!(
        output.contains("~ endpoint GET /users/{id}") && output.contains("+ source krakend.tmpl"),
        "{output}"
    );
    ensure!(
        output.contains("on node-1") || Path::new("/usr/bin/krakend").exists(),
        "{output}"
    );
    std::fs::create_dir(&tools)?;
    std::os::unix::fs::symlink(krakend, tools.join("krakend"))?;
    let output = run_pipeline(&fleet, "check", &dir, &[&tools], 0).await?;
    ensure!(output.contains("~ endpoint GET /users/{id}"), "{output}");
    run_pipeline(&fleet, "publish", &dir, &[&tools], 0).await?;
    ensure!(get_from_all_nodes(&fleet, "/users/1").await?[2]["name"] == "region-2");
    ensure!(fleet.run("config list", 0).await?.contains("Regions"));

    let copy = home.path().join("copy");
    fleet
        .run(&format!("config export --dir {}", copy.display()), 0)
        .await?;
    let output = fleet
        .run(
            &format!("config diff --file {} --var STAGE=prod", copy.display()),
            0,
        )
        .await?;
    ensure!(
        output.contains("0 endpoints added, 0 changed") && !output.contains("source "),
        "{output}"
    );

    write(&dir, "settings/service.json", &settings("/nothing"))?;
    let output = run_pipeline(&fleet, "publish", &dir, &[&tools], 3).await?;
    ensure!(output.contains("100 % fail"), "{output}");
    ensure!(fleet.serving_versions().await? == [2; NODES]);
    run_pipeline(&fleet, "publish", &dir, &[&tools], 1).await?;

    // The job runs again while a colleague's version is being rolled out.
    let token = fleet.run("token create jonas --role operator -o json", 0);
    let token: Value = serde_json::from_str(&token.await?)?;
    let token_file = home.path().join("token");
    write_private(&token_file, token["token"].as_str().unwrap_or_default())?;
    let flags = format!("--verify 1h --yes --token-file {}", token_file.display());
    fleet.publish(&fleet.document("own"), &flags, 0).await?;
    run_pipeline(&fleet, "publish --if-changed", &dir, &[&tools], 3).await?;
    let newest = fleet.get("/v1/fleets/default/rollouts?limit=1").await?;
    ensure!(!newest.to_string().contains("aborted"), "{newest}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_script_or_query_is_refused_by_both_gateways() -> Result<()> {
    let home = tempfile::tempdir()?;
    let Some((fleet, _)) = start_mixed_fleet(home.path()).await? else {
        return Ok(());
    };
    let graphql = json!({"backend/graphql": {"type": "query", "query_path": "a.graphql"}});
    let lua = json!({"modifier/lua-backend": {"sources": ["a.lua"], "allow_open_libs": true}});
    let publish = |path: &str| {
        let path = home.path().join("gateway").join(path);
        format!(
            "config publish {} --yes --wait --expect lost-protection:/a",
            path.display()
        )
    };
    for (extra_config, file) in [(graphql, "a.graphql"), (lua, "a.lua")] {
        let backend = json!({"url_pattern": "/", "extra_config": extra_config});
        let endpoints = json!([{"endpoint": "/a", "backend": [backend]}]);
        let document = json!({"version": 3, "host": [fleet.backend.url()], "endpoints": endpoints});
        write(home.path(), "gateway/krakend.json", &document.to_string())?;
        let output = fleet.run(&publish("krakend.json"), 3).await?;
        ensure!(output.contains(file), "{output}");
        ensure!(fleet.serving_versions().await? == [1; NODES]);
    }

    write(home.path(), "gateway/a.lua", "local json = require('json')")?;
    write(home.path(), "gateway/json.lua", "return {}")?;
    let output = fleet.run(&publish(""), 1).await?;
    ensure!(output.contains("loads json.lua"), "{output}");
    Ok(())
}
