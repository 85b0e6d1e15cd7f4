//! Configurations that are more than one file, as people keep them in Git.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::options::{find_krakend, sibling_bin_dir};
use jepsen_like_tests::wait::{Seen, until};
use serde_json::{Value, json};

use crate::common;
use crate::group::LIMIT;
use crate::operator::command;
use crate::staged::{NODES, Staged};

const SECRET: &str = "s3cr3t-of-the-first-day";

fn write(dir: &Path, name: &str, text: &str) -> Result<()> {
    let path = dir.join(name);
    std::fs::create_dir_all(path.parent().context("a directory")?)?;
    Ok(std::fs::write(path, text)?)
}

/// The first node runs KrakenD, the others the embedded gateway. Each has a region and a directory for secrets.
async fn mixed(home: &Path) -> Result<Option<(Staged, PathBuf)>> {
    let Some(krakend) = find_krakend() else {
        common::skip("no krakend on the PATH or in KRAKEND_BIN: run `cargo xtask setup`");
        return Ok(None);
    };
    let staged = Staged::start_each(1, |at| {
        let gateway = if at == 0 { "krakend" } else { "embedded" };
        let (krakend, secrets) = (krakend.display(), home.join(format!("secrets-{at}")));
        format!(
            "gateway: {gateway}\nkrakend_bin: {krakend}\nsecrets_dir: {}\nvariables:\n  REGION: region-{at}",
            secrets.display()
        )
    });
    Ok(Some((staged.await?, krakend)))
}

async fn answers(staged: &Staged, path: &str) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for at in 0..NODES {
        all.push(
            Ask::get(path)
                .send(staged.pool.public(at), LIMIT)
                .await?
                .ok()?
                .json()?,
        );
    }
    Ok(all)
}

fn script(word: &str) -> String {
    format!("function mark(answer) answer:data():set('script', '{word}') end\n")
}

fn spec(status: u16) -> String {
    let out = json!({"status_code": status, "header": {"X-Krakend-Completed": ["true"]}, "schema": {"required": ["script"]}});
    json!({"in": {"url": "http://localhost:8080/echo"}, "out": out}).to_string()
}

/// Fails where any file below the directory has the secret. Those of Raft's log are not compressed.
fn is_nowhere_in(dir: &Path) -> Result<()> {
    for entry in std::fs::read_dir(dir)?.flatten().map(|it| it.path()) {
        if entry.is_dir() && !entry.ends_with("gateway") {
            is_nowhere_in(&entry)?;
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
    let Some((mut staged, _)) = mixed(home.path()).await? else {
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
        "config publish {} --var BACKEND={} --yes --wait",
        dir.display(),
        staged.backend.url()
    );
    let set_secret = |at: usize, value: &str| {
        write(
            home.path(),
            &format!("secrets-{at}/api-key"),
            &format!("{value}\n"),
        )
    };

    let said = staged.run(&publish, 3).await?;
    ensure!(said.contains("${secret:api-key} is missing"), "{said}");
    (0..NODES).try_for_each(|at| set_secret(at, SECRET))?;
    let said = staged.run(&publish, 3).await?;
    ensure!(
        said.contains("specs/echo.json fails: status 200, expected 201"),
        "{said}"
    );
    ensure!(staged.serving().await? == [1; NODES]);

    write(&dir, "specs/echo.json", &spec(200))?;
    write(
        &dir,
        "specs/api.json",
        &json!({"openapi": "3.1.0"}).to_string(),
    )?;
    staged.run(&publish, 0).await?;
    write(&dir, "lua/mark.lua", &script("second"))?;
    let said = staged.run(&publish, 0).await?;
    ensure!(said.contains("~ file ./lua/mark.lua"), "{said}");
    for (at, answer) in answers(&staged, "/echo").await?.iter().enumerate() {
        ensure!(
            answer["name"] == format!("region-{at}-{SECRET}") && answer["script"] == "second",
            "{answer}"
        );
        Ask::get("/down")
            .send(staged.pool.public(at), LIMIT)
            .await?;
    }
    until(
        "the backends are counted under their references",
        LIMIT,
        || async {
            let counted = staged.get("/v1/statistics?range_s=600").await?["backends"].to_string();
            ensure!(!counted.contains(SECRET), "{counted}");
            let is_there = |at| counted.contains(&format!("region-{at}-${{secret:api-key}}"));
            Ok(if (0..NODES).all(is_there) {
                Seen::Yes(())
            } else {
                Seen::No(counted)
            })
        },
    )
    .await?;

    // A file that was edited on the machine is adopted with its references.
    let rendered = std::fs::read_dir(staged.pool.data(0).join("gateway"))?.flatten();
    for file in rendered
        .map(|it| it.path())
        .filter(|it| it.to_string_lossy().ends_with(".json"))
    {
        std::fs::write(
            &file,
            std::fs::read_to_string(&file)?.replace("\"/down\"", "\"/edited\""),
        )?;
    }
    staged.run("config adopt node-1 --yes --wait", 0).await?;
    let adopted = staged.run("config export", 0).await?;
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
    is_nowhere_in(staged.group.dir.path())?;

    (0..NODES).try_for_each(|at| set_secret(at, "rotated"))?;
    ensure!(answers(&staged, "/echo").await?[1]["name"] == format!("region-1-{SECRET}"));
    staged
        .run("nodes restart --fleet default --wait", 0)
        .await?;
    staged.run("config rollback 4 --wait", 0).await?;
    staged.group.kill(0).await?;
    staged.pool.restart(1).await?;
    until(
        "all serve the first script with the new secret, also without a manager",
        LIMIT,
        || async {
            let all = answers(&staged, "/echo").await?;
            let is_right = |(at, it): (usize, &Value)| {
                it["name"] == format!("region-{at}-rotated") && it["script"] == "one"
            };
            Ok(if all.iter().enumerate().all(is_right) {
                Seen::Yes(())
            } else {
                Seen::No(format!("{all:?}"))
            })
        },
    )
    .await
}

/// Runs the example pipeline as it is written, with these directories on its `PATH`.
async fn pipeline(
    staged: &Staged,
    (command_line, dir): (&str, &Path),
    path: &[&Path],
    code: i32,
) -> Result<String> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/pipeline/gateway.sh");
    let mut pipeline = tokio::process::Command::new(script);
    for (name, value) in command(&staged.group, &[])?.get_envs() {
        match value {
            Some(value) => pipeline.env(name, value),
            None => pipeline.env_remove(name),
        };
    }
    let programs = sibling_bin_dir()?;
    let usual = [programs.as_path(), Path::new("/usr/bin"), Path::new("/bin")];
    pipeline.env("PATH", std::env::join_paths(path.iter().chain(&usual))?);
    let mut words = command_line.split(' ');
    let output = pipeline
        .args(words.next())
        .arg(dir)
        .args(words)
        .env("TIMEOUT", "60s")
        .env("STAGE", "prod")
        .output()
        .await?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(
        output.status.code() == Some(code),
        "{command_line}: {}: {said}",
        output.status
    );
    Ok(said)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_pipeline_checks_and_publishes_a_template_and_takes_a_bad_one_back()
-> Result<()> {
    let home = tempfile::tempdir()?;
    let Some((staged, krakend)) = mixed(home.path()).await? else {
        return Ok(());
    };
    let (dir, tools) = (home.path().join("gateway"), home.path().join("tools"));
    let main = r#"{"version": 3, "name": "{{ semverCompare "^1" "1.2.0" }}", "port": {{ env "PORT_OF_SHOP" | default 8080 }}, "host": {{ marshal .service.hosts }}, {{ include "timeout.txt" }},
        "endpoints": [{{ if eq (env "STAGE") "prod" }}{{ template "endpoint.tmpl" .service }}{{ end }}]}"#;
    let endpoint = r#"{"endpoint": "/users/{id}", "backend": [{"url_pattern": "{{ .path }}/{{ env "REGION" }}"}]}"#;
    let settings = |path: &str| json!({"hosts": [staged.backend.url()], "path": path}).to_string();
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
    staged
        .run("fleets policy --canary 1 --verify 2s --on-failure halt", 0)
        .await?;
    let _clients = crate::staged::clients::Clients::start(
        &staged.pool,
        &[crate::staged::clients::Habit::KeepAlive("/users/{id}", 20)],
    );

    // For a function that only KrakenD has, a pipeline without one has a node render the template.
    let said = pipeline(&staged, ("check", &dir), &[], 0).await?;
    ensure!(
        said.contains("~ endpoint GET /users/{id}") && said.contains("+ source krakend.tmpl"),
        "{said}"
    );
    ensure!(
        said.contains("on node-1") || Path::new("/usr/bin/krakend").exists(),
        "{said}"
    );
    std::fs::create_dir(&tools)?;
    std::os::unix::fs::symlink(krakend, tools.join("krakend"))?;
    pipeline(&staged, ("publish", &dir), &[&tools], 0).await?;
    ensure!(answers(&staged, "/users/1").await?[2]["name"] == "region-2");
    ensure!(staged.run("config list", 0).await?.contains("Regions"));

    let copy = home.path().join("copy");
    staged
        .run(&format!("config export --dir {}", copy.display()), 0)
        .await?;
    let said = staged
        .run(
            &format!("config diff --file {} --var STAGE=prod", copy.display()),
            0,
        )
        .await?;
    ensure!(
        said.contains("0 endpoints added, 0 changed") && !said.contains("source "),
        "{said}"
    );

    write(&dir, "settings/service.json", &settings("/nothing"))?;
    let said = pipeline(&staged, ("publish", &dir), &[&tools], 3).await?;
    ensure!(said.contains("100 % fail"), "{said}");
    ensure!(staged.serving().await? == [2; NODES]);
    pipeline(&staged, ("publish", &dir), &[&tools], 1).await?;

    // The job runs again while a colleague's version is on its way.
    let token = staged.run("token create jonas --role operator -o json", 0);
    let token: Value = serde_json::from_str(&token.await?)?;
    let token_file = home.path().join("token");
    write_private(&token_file, token["token"].as_str().unwrap_or_default())?;
    let flags = format!("--verify 1h --yes --token-file {}", token_file.display());
    staged.publish(&staged.document("own"), &flags, 0).await?;
    pipeline(&staged, ("publish --if-changed", &dir), &[&tools], 3).await?;
    let newest = staged.get("/v1/fleets/default/rollouts?limit=1").await?;
    ensure!(!newest.to_string().contains("aborted"), "{newest}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_script_or_query_is_refused_by_both_gateways() -> Result<()> {
    let home = tempfile::tempdir()?;
    let Some((staged, _)) = mixed(home.path()).await? else {
        return Ok(());
    };
    let graphql = json!({"backend/graphql": {"type": "query", "query_path": "a.graphql"}});
    let lua = json!({"modifier/lua-backend": {"sources": ["a.lua"], "allow_open_libs": true}});
    let publish = |path: &str| {
        let path = home.path().join("gateway").join(path);
        format!("config publish {} --yes --wait", path.display())
    };
    for (extra_config, file) in [(graphql, "a.graphql"), (lua, "a.lua")] {
        let backend = json!({"url_pattern": "/", "extra_config": extra_config});
        let endpoints = json!([{"endpoint": "/a", "backend": [backend]}]);
        let document =
            json!({"version": 3, "host": [staged.backend.url()], "endpoints": endpoints});
        write(home.path(), "gateway/krakend.json", &document.to_string())?;
        let output = staged.run(&publish("krakend.json"), 3).await?;
        ensure!(output.contains(file), "{output}");
        ensure!(staged.serving().await? == [1; NODES]);
    }

    write(home.path(), "gateway/a.lua", "local json = require('json')")?;
    write(home.path(), "gateway/json.lua", "return {}")?;
    let output = staged.run(&publish(""), 1).await?;
    ensure!(output.contains("loads json.lua"), "{output}");
    Ok(())
}
