//! Tests publishing templates, other file formats and documents with warnings to a fleet.

mod bypassed_routes;
mod config_repository;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use serde_json::json;

use crate::group::TIMEOUT;
use crate::test_fleet::{NODES, TestFleet};
use config_repository::ConfigRepository;

const SECRET: &str = "plum-7741-of-the-node";

/// Returns the name that each node's `/a` requests from the backend, or the status if that is not 200.
async fn served_names(fleet: &TestFleet) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for node in 0..NODES {
        let response = HttpRequest::get("/a")
            .send(fleet.pool.public(node), TIMEOUT)
            .await?;
        all.push(match response.status.as_u16() {
            200 => response.json()?["name"]
                .as_str()
                .context("a name")?
                .to_owned(),
            status => status.to_string(),
        });
    }
    Ok(all)
}

async fn wait_until_serving(fleet: &TestFleet, expected: [&str; NODES]) -> Result<()> {
    until("the nodes serve their own rendering", TIMEOUT, || async {
        let all = served_names(fleet).await?;
        Ok(PollResult::ready_if(all == expected, format!("{all:?}")))
    })
    .await
}

/// Starts a fleet whose first node runs KrakenD and whose other nodes run the embedded gateway.
async fn start_mixed_fleet() -> Result<Option<TestFleet>> {
    let Some(krakend) = find_krakend() else {
        return Ok(None);
    };
    let settings = |node| match node {
        0 => format!("gateway: krakend\nkrakend_bin: {}", krakend.display()),
        _ => "gateway: embedded".to_owned(),
    };
    TestFleet::start_with_each_settings(1, settings)
        .await
        .map(Some)
}

fn any_file_contains(dir: &Path, text: &str) -> Result<bool> {
    for path in std::fs::read_dir(dir)?.flatten().map(|entry| entry.path()) {
        let found = if path.is_dir() {
            any_file_contains(&path, text)?
        } else {
            String::from_utf8_lossy(&std::fs::read(&path).unwrap_or_default()).contains(text)
        };
        if found {
            return Ok(true);
        }
    }
    Ok(false)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_node_renders_with_its_own_environment_and_keeps_the_previews_protection() -> Result<()>
{
    let Some(mut fleet) = start_mixed_fleet().await? else {
        return Ok(());
    };
    for (node, stage) in ["prod", "test", "dev"].into_iter().enumerate() {
        let environment = [
            ("STAGE", stage),
            ("PARTNER_KEY", SECRET),
            ("KRAKEND_CM_TOKEN", "own"),
        ];
        fleet.pool.restart_with_env(node, &environment).await?;
    }
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    let repository = ConfigRepository::new(&fleet, "gateway");
    repository.write(
        "settings/names.json",
        r#"{"prod": "p", "test": "t", "dev": "d"}"#,
    )?;
    let name = r#"{{ index .names (env "STAGE") }}{{ env "KRAKEND_CM_TOKEN" | default "" | upper }}{{ env "PARTNER_KEY" | trunc 4 }}"#;
    repository.write_main("", name)?;
    let publisher = [("STAGE", "prod"), ("PARTNER_KEY", "of-the-publisher")];
    let output = repository
        .config(
            "publish --yes --wait --expect lost-protection:/a",
            &publisher,
            0,
        )
        .await?;
    ensure!(output.contains("each node renders"), "{output}");
    ensure!(served_names(&fleet).await? == ["pplum", "tplum", "dplum"]);

    let guard = r#"{{ if ne (env "STAGE") "dev" }}"modifier/lua-endpoint": {"pre": "custom_error('no', 401)"}{{ end }}"#;
    repository.write_main(guard, "open")?;
    let output = repository.config("publish --wait", &publisher, 3).await?;
    ensure!(
        output.contains("node-3") && output.contains("lacks \"modifier/lua-endpoint\""),
        "{output}"
    );
    repository
        .config("publish --wait --var STAGE=dev", &[], 0)
        .await?;
    ensure!(served_names(&fleet).await? == ["401", "401", "open"]);

    // An edited preview is rejected, because it would change nothing on the nodes.
    let preview = fleet.get("/v1/fleets/default/versions/2").await?["document"].take();
    let edited = serde_json::from_str(&preview.to_string().replace("20s", "9s"))?;
    let output = fleet.publish(&edited, "", 1).await?;
    ensure!(output.contains("only the preview"), "{output}");

    let output = fleet.run("config export", 1).await?;
    ensure!(output.contains("--dir"), "{output}");

    // The preview does not take this branch, so only the node can find the typo.
    let typo = r#"{{ if eq (env "STAGE") "test" }}"auth/validater": {"alg": "RS256"}{{ end }}"#;
    repository.write_main(typo, "open")?;
    let output = repository.config("publish --wait", &publisher, 3).await?;
    ensure!(
        output.contains("node-2") && output.contains("auth/validater"),
        "{output}"
    );
    repository
        .config("publish --wait --allow-warnings", &publisher, 0)
        .await?;

    fleet.run("config rollback 2 --wait", 0).await?;
    let manager = &fleet.group.managers[0].dir;
    ensure!(
        !any_file_contains(manager, SECRET)? && !any_file_contains(manager, "of-the-publisher")?
    );
    fleet.group.kill(0).await?;
    fleet
        .pool
        .restart_with_env(1, &[("STAGE", "dev"), ("PARTNER_KEY", "pear")])
        .await?;
    wait_until_serving(&fleet, ["pplum", "dpear", "dplum"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_drops_out_of_a_template_and_an_export_is_published_as_it_was() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let repository = ConfigRepository::new(&fleet, "repository/gateway");
    let guard = r#"{{ if .limits.on }}{{ include "guard.json" }}{{ end }}"#;
    repository.write_main(guard, "open")?;
    repository.write("config/prod/limits.json", r#"{"on": true}"#)?;
    repository.write("config/partials/guard.json", r#"{{ not rendered }}"#)?;
    repository.write(
        "../shared/guard.json",
        r#""modifier/lua-endpoint": {"pre": "custom_error('no', 401)"}"#,
    )?;
    repository.write("templates/README.md", "Write {{ env NAME }}.")?;
    let output = repository.config("check", &[], 1).await?;
    ensure!(
        output.contains("krakend.tmpl:2") && output.contains("set FC_SETTINGS=config/prod"),
        "{output}"
    );
    let settings = ("FC_SETTINGS", "/etc/krakend/config/prod");
    let output = repository.config("publish", &[settings], 1).await?;
    ensure!(
        output.contains("set FC_PARTIALS=config/partials"),
        "{output}"
    );
    repository
        .config(
            "publish --yes --wait --expect lost-protection:/a",
            &[settings, ("FC_PARTIALS", "../shared")],
            0,
        )
        .await?;
    ensure!(served_names(&fleet).await? == ["401"; NODES]);
    let manifest = fleet.get("/v1/fleets/default/versions/2").await?["document"]["@bundle"].take();
    ensure!(
        manifest
            .as_object()
            .is_some_and(|it| it.keys().eq(["sources"])),
        "{manifest}"
    );

    let copy = ConfigRepository::new(&fleet, "copy");
    fleet
        .run(&format!("config export --dir {}", copy.dir.display()), 0)
        .await?;
    let output = copy.config("publish --output json", &[], 0).await?;
    ensure!(output.contains("\"unchanged\": true"), "{output}");

    let (edited, plain) = (
        ConfigRepository::new(&fleet, "edited"),
        ConfigRepository::new(&fleet, "plain"),
    );
    let mut document = fleet.get("/v1/fleets/default/versions/2").await?["document"].take();
    document["name"] = "a hotfix".into();
    edited.write("krakend.json", &document.to_string())?;
    fleet
        .run(
            &format!(
                "config publish {}/krakend.json --wait",
                edited.dir.display()
            ),
            0,
        )
        .await?;
    fleet
        .run(&format!("config export --dir {}", plain.dir.display()), 0)
        .await?;
    ensure!(any_file_contains(&plain.dir, "a hotfix")? && !any_file_contains(&plain.dir, "{{")?);

    copy.write_main("", "{{ .limits.name }}")?;
    let output = copy.config("publish", &[], 1).await?;
    ensure!(output.contains("<no value>"), "{output}");
    copy.write_main("", "{{ now }}")?;
    let output = copy.config("publish", &[], 1).await?;
    ensure!(
        output.contains("krakend.tmpl:2") && output.contains("now"),
        "{output}"
    );
    copy.write_main(
        r#""modifier/lua-proxy": {"sources": ["tag.lua"], "pre": "tag()"}"#,
        "x",
    )?;
    copy.write("tag.lua", "function tag( end")?;
    let output = copy.config("check", &[], 1).await?;
    ensure!(output.contains("tag.lua"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nodes_own_variables_fill_and_override_plain_versions_with_both_gateways() -> Result<()> {
    let Some(mut fleet) = start_mixed_fleet().await? else {
        return Ok(());
    };
    let backend = fleet.backend.url();
    for node in 0..2 {
        let environment = [
            ("FC_ENABLE", "1"),
            ("PARTNER_KEY", SECRET),
            ("KRAKEND_TIMEOUT", "30s"),
            ("BACKEND", &backend),
        ];
        fleet.pool.restart_with_env(node, &environment).await?;
    }
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    let repository = ConfigRepository::new(&fleet, "gateway");
    let yaml = "version: 4\ntimeout: 100ms\nhost: ['{{ env `BACKEND` }}']\nendpoints:\n- {endpoint: /slow, backend: [url_pattern: /slow]}\n\
         - {endpoint: /a, timeout: 30s, backend: [url_pattern: '/documents/{{ env `PARTNER_KEY` }}']}\n";
    repository.write("krakend.yml", yaml)?;
    let file = repository.dir.join("krakend.yml");
    fleet.pool.terminate(2).await?;
    until("the nodes' variables are recorded", TIMEOUT, || async {
        let nodes = fleet.get("/v1/nodes").await?.to_string();
        Ok(PollResult::ready_if(
            nodes.matches("FC_ENABLE").count() == 2,
            nodes,
        ))
    })
    .await?;
    let flags = "--yes --wait --expect lost-protection:/*";
    let publish = format!("config publish {} {flags}", file.display());
    fleet.run(&publish, 0).await?;
    for address in [fleet.pool.public(0), fleet.pool.public(1)] {
        ensure!(
            HttpRequest::get("/a")
                .send(address, TIMEOUT)
                .await?
                .ok()?
                .json()?["name"]
                == SECRET
        );
        HttpRequest::get("/slow")
            .send(address, TIMEOUT)
            .await?
            .ok()?;
    }
    let output = fleet.run("nodes show node-1", 0).await?;
    ensure!(
        output.contains("Overrides   FC_ENABLE=1, KRAKEND_TIMEOUT=30s"),
        "{output}"
    );

    // A drift report must not contain the plain SHA-256 of a rendered file, which would allow checking guesses of its secrets.
    let files = std::fs::read_dir(fleet.pool.data_dir(0).join("gateway"))?.flatten();
    let files = files
        .map(|it| it.path())
        .filter(|it| it.extension().is_some_and(|it| it == "json"));
    let mut digests = Vec::new();
    for file in files {
        let sum = std::process::Command::new("sha256sum")
            .arg(&file)
            .output()?
            .stdout;
        digests.extend(String::from_utf8(sum)?.get(..64).map(str::to_owned));
        let edited = std::fs::read_to_string(&file)?.replace("\"/slow\"", "\"/edited\"");
        std::fs::write(&file, edited)?;
    }
    let path = format!("/v1/nodes/{}", fleet.pool.id(0));
    let drift = until("the edit is reported", TIMEOUT, || async {
        let drift = fleet.get(&path).await?["drift"].take();
        Ok(if drift.is_object() {
            PollResult::Ready(drift.to_string())
        } else {
            PollResult::Pending("no drift".into())
        })
    });
    let drift = drift.await?;
    ensure!(
        !digests.is_empty() && digests.iter().all(|it| !drift.contains(it)),
        "{drift}"
    );
    fleet.run("config adopt node-1 --yes --wait", 0).await?;
    let adopted = fleet.run("config export", 0).await?;
    ensure!(
        adopted.contains("/edited") && adopted.contains("\"version\": 4"),
        "{adopted}"
    );
    ensure!(
        !adopted.contains(SECRET) && adopted.contains("100ms"),
        "{adopted}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misspelt_protection_needs_allow_warnings_only_when_it_is_new() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let mut document = fleet.document("misspelt");
    document["extra_config"] = json!({"acme/health-page": {}, "documentation/openapi": {}});
    fleet.publish(&document, "--wait", 0).await?;
    let misspelt = json!({"auth/validater": {"alg": "HS256"}});
    document["endpoints"][0]["extra_config"] = misspelt.clone();
    let output = fleet.publish(&document, "", 1).await?;
    ensure!(
        output.contains("auth/validator") && output.contains("@accepted_findings"),
        "{output}"
    );
    fleet
        .publish(&document, "--allow-warnings --wait", 0)
        .await?;
    document["endpoints"]
        .as_array_mut()
        .context("endpoints")?
        .reverse();
    fleet.publish(&document, "--wait", 0).await?;
    document["endpoints"][0]["extra_config"] = misspelt;
    fleet.publish(&document, "", 1).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_override_that_cancels_a_field_filter_stops_the_rollout() -> Result<()> {
    let mut fleet = TestFleet::start(1).await?;
    let environment = [("KRAKEND_OUTPUT_ENCODING", "no-op")];
    fleet.pool.restart_with_env(1, &environment).await?;
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    let repository = ConfigRepository::new(&fleet, "gateway");
    repository.write_main("", r#"{{ "filtered" }}", "deny": ["name"], "group": ""#)?;
    let output = repository
        .config(
            "publish --wait --canary 1 --expect lost-protection:/a",
            &[],
            3,
        )
        .await?;
    ensure!(
        output.contains("node-2") && output.contains("deny"),
        "{output}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_with_both_gateways_asks_its_krakend_too() -> Result<()> {
    let Some(fleet) = start_mixed_fleet().await? else {
        return Ok(());
    };
    let mut document = fleet.document("only for the embedded gateway");
    document["version"] = 4.into();
    let validator = &mut document["endpoints"][1]["extra_config"]["auth/validator"];
    validator["scopes_key"] = "grants.0".into();
    let output = fleet.publish(&document, "", 1).await?;
    ensure!(output.contains("KrakenD 2 cannot follow"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_valid_file_with_actions_is_published_as_a_template() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let mut repository = ConfigRepository::new(&fleet, "gateway");
    let backend = fleet.backend.url();
    let text = format!(
        "version: 3\nendpoints:\n- endpoint: /a\n  backend:\n  - host: ['{backend}']\n    url_pattern: '/documents/{{{{ env \"NAME\" }}}}'\n"
    );
    repository.write("krakend.yml", &text)?;
    repository.dir.push("krakend.yml");
    repository
        .config(
            "publish --yes --wait --var NAME=yaml --expect lost-protection:/a",
            &[],
            0,
        )
        .await?;
    wait_until_serving(&fleet, ["yaml"; NODES]).await?;

    let mut repository = ConfigRepository::new(&fleet, "valid");
    repository.write_main("", "{{ .s.name }}")?;
    repository.write("values/s.json", r#"{"name": "setting"}"#)?;
    let file = repository.dir.join("krakend.json");
    std::fs::rename(repository.dir.join("krakend.tmpl"), &file)?;
    repository.dir = file;
    let output = repository.config("check", &[], 0).await?;
    ensure!(output.contains("served literally"), "{output}");
    let environment = [("FC_ENABLE", "1"), ("FC_SETTINGS", "values")];
    repository.config("publish --wait", &environment, 0).await?;
    wait_until_serving(&fleet, ["setting"; NODES]).await?;

    let mut repository = ConfigRepository::new(&fleet, "variable");
    repository.write_main("", "{{ env `NAME` }}")?;
    let file = repository.dir.join("krakend.json");
    std::fs::rename(repository.dir.join("krakend.tmpl"), &file)?;
    repository.dir = file;
    let line = "publish --wait --var NAME=variable";
    repository.config(line, &[("FC_ENABLE", "1")], 0).await?;
    wait_until_serving(&fleet, ["variable"; NODES]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_does_not_keep_its_default_because_its_templates_were_not_named() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let repository = ConfigRepository::new(&fleet, "gateway");
    repository.write_main(r#"{{ block "guard" . }}{{ end }}"#, "open")?;
    let other_main = r#"{{ define "guard" }}x{{ end }}{"version": 3}"#;
    repository.write("other.tmpl", other_main)?;
    repository
        .config("check --expect lost-protection:/a", &[], 0)
        .await?;

    let guard = r#"{{ define "guard" }}"modifier/lua-endpoint": {"pre": "custom_error('no', 401)"}{{ end }}"#;
    repository.write("config/prod/guard.tmpl", guard)?;
    let output = repository.config("publish", &[], 1).await?;
    ensure!(
        output.contains("krakend.tmpl:2") && output.contains("set FC_TEMPLATES=config/prod"),
        "{output}"
    );
    let templates = [("FC_TEMPLATES", "config/prod")];
    repository
        .config(
            "publish --yes --wait --expect lost-protection:/a",
            &templates,
            0,
        )
        .await?;
    wait_until_serving(&fleet, ["401"; NODES]).await
}
