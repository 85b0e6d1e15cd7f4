//! Tests `krakend-node` as a drop-in replacement for `krakend`: its command line, environment variables, file formats and
//! templates.

use std::process::Command;

use anyhow::{Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::reserve_many;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::group::TIMEOUT;
use crate::project_dir::{ProjectDir, gateway_flags, stop};

#[test]
fn the_link_takes_krakends_commands_and_exits_with_its_codes() -> Result<()> {
    let project = ProjectDir::new()?;
    project.write("good.json", project.document(&json!({})))?;
    project.write("good.yml", "version: 4\r\nendpoints: []\r\n")?;
    project.write("good.toml", "\u{feff}version = 3\n")?;
    project.write("misspelt.json", json!({"version": 3, "timeot": "1s"}))?;
    project.write("schema.json", json!({"required": ["name"]}))?;
    let route = |path: &str| json!({"endpoint": path, "backend": [{"host": ["http://b"], "url_pattern": "/"}]});
    project.write(
        "conflict.json",
        json!({"version": 3, "endpoints": [route("/{a}/x"), route("/{b}/y")]}),
    )?;
    for (line, code, expected) in [
        ("check -tdc good.json", 0, "- GET /a"),
        ("validate -ddd -l -c good.yml", 0, "Version: 4"),
        (
            "check --lint-no-network --config=good.toml",
            0,
            "Syntax OK!",
        ),
        ("check -c misspelt.json", 0, "did you mean \"timeout\""),
        ("check -n -c misspelt.json", 1, "ERROR linting"),
        (
            "check -s schema.json -c good.json",
            1,
            "\"name\" is a required",
        ),
        ("check -c conflict.json", 0, "Syntax OK!"),
        ("check -t -c conflict.json", 1, "ERROR testing"),
        ("check -c absent.json", 1, "ERROR parsing"),
        ("check", 1, "Please, provide the path"),
        ("run", 0, "Please, provide the path"),
        ("run -c absent.json", 255, "ERROR parsing"),
        ("run --no-such-flag", 255, "--no-such-flag"),
        ("status", 255, "status"),
        (
            "audit -s CRITICAL -c good.json",
            1,
            "`audit` is not supported",
        ),
        ("version", 0, "KrakenD Version: "),
    ] {
        let output = project.krakend(line, &[], code)?;
        ensure!(output.contains(expected), "`{line}`: {output}");
    }
    let output = project.krakend("run -c good.json", &[("KRAKEND_TIMEOUT", "5")], 255)?;
    ensure!(output.contains("KRAKEND_TIMEOUT"), "{output}");
    Ok(())
}

#[test]
fn a_lint_passes_what_krakends_schema_allows() -> Result<()> {
    let project = ProjectDir::new()?;
    let allowed = json!({
        "proxy": {"max_payload": 1024, "decompress_gzip": true},
        "qos/ratelimit/router": {"client_max_rate": 5, "strategy": "ip"},
    });
    let mut document = project.document(&allowed);
    document["extra_config"] = json!({
        "router": {"disable_gzip": true, "decompress_gzip": true, "trusted_proxies": ["10.0.0.1"]},
        "security/http": {"hpkp_public_key": "pin"},
    });
    project.write("allowed.json", document)?;
    let output = project.krakend("check -l -c allowed.json", &[], 0)?;
    let merged_warning = "other gateways ignore it [doubtful-option] (and in 1 more place)";
    ensure!(output.contains(merged_warning), "{output}");
    let unknown = json!({"proxy": {"colour": "red"}});
    project.write("unknown.json", project.document(&unknown))?;
    let output = project.krakend("check -l -c unknown.json", &[], 1)?;
    ensure!(output.contains("[option]"), "the released code: {output}");
    Ok(())
}

#[test]
fn check_uses_the_gateway_that_will_serve_the_file() -> Result<()> {
    let project = ProjectDir::new()?;
    let script = json!({"modifier/lua-proxy": {"pre": "for i=1,2 do goto c; ::c:: end"}});
    project.write("real.json", project.document(&script))?;
    project.write("bad.json", json!({"version": 3, "timeout": "soon"}))?;
    let output = project.krakend("check -c real.json", &[], 1)?;
    ensure!(output.contains("add `--gateway krakend`"), "{output}");
    let Some(real) = find_krakend() else {
        return Ok(());
    };
    std::fs::create_dir(project.path("real"))?;
    std::os::unix::fs::symlink(real, project.path("real/krakend"))?;
    // The `krakend` link to the node binary precedes the real KrakenD on the `PATH`.
    let path = format!("{0}:{0}/real", project.dir.path().display());
    for gateway in ["krakend", "auto"] {
        let environment = [("PATH", path.as_str()), ("KRAKEND_NODE_GATEWAY", gateway)];
        project.krakend("check -c real.json", &environment, 0)?;
        let output = project.krakend("check -c bad.json", &environment, 1)?;
        ensure!(!output.contains("gateway-candidate"), "{output}");
    }
    Ok(())
}

#[test]
fn run_and_check_refuse_a_reference_to_a_file_with_both_gateways() -> Result<()> {
    let project = ProjectDir::new()?;
    project.write("k.json", project.document(&json!({"$ref": "auth.json"})))?;
    for flags in gateway_flags() {
        for (command, code) in [("check", 1), ("run", 255)] {
            let output = project.krakend(&format!("{command} -c k.json {flags}"), &[], code)?;
            ensure!(output.contains("GET /a uses \"$ref\""), "{output}");
        }
    }
    Ok(())
}

#[test]
fn check_compiles_named_scripts_and_only_warns_of_missing_files() -> Result<()> {
    let project = ProjectDir::new()?;
    let lua = json!({"modifier/lua-proxy": {"sources": ["tag.lua"], "pre": "tag()"}});
    project.write("krakend.json", project.document(&lua))?;
    let output = project.krakend("check -l -c krakend.json", &[], 0)?;
    ensure!(
        output.contains("warning") && output.contains("tag.lua"),
        "{output}"
    );
    project.krakend("check --strict -c krakend.json", &[], 1)?;
    // KrakenD's schema allows a filter that does nothing, but the check fails.
    let mut filtered = project.document(&json!({}));
    filtered["endpoints"][0]["output_encoding"] = json!("no-op");
    filtered["endpoints"][0]["backend"][0]["deny"] = json!(["scope"]);
    project.write("filtered.json", filtered)?;
    let output = project.krakend("check -l -c filtered.json", &[], 1)?;
    ensure!(output.contains("lacks a protection"), "{output}");
    project.write("tag.lua", "function tag( end")?;
    project.krakend("check -c krakend.json", &[], 1)?;
    project.write("tag.lua", "function tag() end")?;
    project
        .krakend("check --strict -c krakend.json", &[], 0)
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn templates_overrides_and_the_debug_flag_work_with_both_gateways() -> Result<()> {
    let project = ProjectDir::new()?;
    let backend = SampleBackend::start(reserve_many(1)?[0]).await?;
    let main = r#"{"version": 4, "port": 1, "listen_ip": "127.0.0.1", "timeout": "100ms", "host": {{ marshal .shop.hosts }},
        "endpoints": [{{ template "endpoint.tmpl" "/slow" }}{{ include "absent.json" }}]}"#;
    let endpoint = r#"{"endpoint": "{{ . }}", "input_headers": ["X-Key"], "backend": [{"url_pattern": "{{ . }}"}], "extra_config":
        {"modifier/lua-endpoint": {"pre": "if ctx.load():headers('X-Key') ~= '{{ env "PARTNER_KEY" }}' then custom_error('no', 401) end"}}}"#;
    project.write("krakend.tmpl", main)?;
    project.write("templates/endpoint.tmpl", endpoint)?;
    project.write("config/shop.json", json!({"hosts": [backend.url()]}))?;
    let port = project.port.to_string();
    let environment = [
        ("FC_ENABLE", "1"),
        ("FC_SETTINGS", "config"),
        ("FC_TEMPLATES", "templates"),
        ("FC_OUT", "out.json"),
        ("PARTNER_KEY", "plum-7741"),
        ("KRAKEND_PORT", &port),
        ("KRAKEND_TIMEOUT", "30s"),
        ("KRAKEND_VERSION", "2.13.8"),
    ];
    for gateway in gateway_flags() {
        let process = project
            .start(&format!("run {gateway} -dc krakend.tmpl"), &environment)
            .await?;
        ensure!(
            project
                .status(HttpRequest::get("/slow").header("x-key", "plum-7741"))
                .await?
                == 200,
            "{gateway}"
        );
        ensure!(
            project.status(HttpRequest::get("/slow")).await? == 401,
            "{gateway}"
        );
        ensure!(
            project.status(HttpRequest::get("/__debug/x")).await? == 200,
            "{gateway}"
        );
        let log = project.log();
        ensure!(
            log.contains("krakend.tmpl:2: include \"absent.json\"")
                && log.contains("KRAKEND_TIMEOUT=30s"),
            "{log}"
        );
        ensure!(std::fs::read_to_string(project.path("out.json"))?.contains("plum-7741"));
        std::fs::remove_file(project.path("out.json"))?;
        stop(process).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_does_not_mistake_the_link_for_a_real_krakend() -> Result<()> {
    let project = ProjectDir::new()?;
    project.write("krakend.json", project.document(&json!({})))?;
    let path = project.dir.path().display().to_string();
    let process = project
        .start("run --gateway auto -c krakend.json", &[("PATH", &path)])
        .await?;
    ensure!(
        project.log().contains("the embedded gateway listens"),
        "{}",
        project.log()
    );
    stop(process).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_refuses_what_a_publication_refuses_and_a_start_closes() -> Result<()> {
    let project = ProjectDir::new()?;
    let misspelt = json!({"auth/validater": {"alg": "HS256"}});
    let broken = json!({"modifier/lua-proxy": {"sources": ["broken.lua"], "pre": "tag()"}});
    let closed = json!({"modifier/lua-endpoint": {"pre": "custom_error('no', 401)"}});
    project.write("broken.lua", "function tag( end")?;
    for gateway in gateway_flags() {
        project.write("krakend.json", project.document(&misspelt))?;
        let process = project
            .start(&format!("run {gateway} -c krakend.json"), &[])
            .await?;
        ensure!(project.status(HttpRequest::get("/a")).await? == 503);
        for (extra, outcome, count) in [
            (&misspelt, "reloaded krakend.json", 1),
            (&closed, "reloaded krakend.json", 2),
            (&misspelt, "cannot reload", 1),
            (&broken, "cannot reload", 2),
        ] {
            project.write("krakend.json", project.document(extra))?;
            kill(Pid::from_raw(process.pid()), Signal::SIGHUP)?;
            until(outcome, TIMEOUT, || async {
                let log = project.log();
                Ok(PollResult::ready_if(
                    log.matches(outcome).count() == count,
                    log,
                ))
            })
            .await?;
        }
        ensure!(
            project.status(HttpRequest::get("/a")).await? == 401,
            "{gateway}"
        );
        stop(process).await?;
    }
    Ok(())
}

#[test]
fn migrate_rewrites_a_file_in_place_without_a_manager_and_says_what_changed() -> Result<()> {
    let project = ProjectDir::new()?;
    let long = "github_com/devopsfaith/krakend-cors";
    project.write(
        "krakend.yml",
        format!("# ours\nversion: 3\nextra_config:\n  {long}: {{}}\n"),
    )?;
    let mut command = Command::new(sibling_bin_dir()?.join("krakend-cluster-manager"));
    command
        .args(["config", "migrate", "krakend.yml"])
        .current_dir(&project.dir)
        .env_clear();
    let output = command.output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && text.contains(long), "{output:?}");
    let migrated = std::fs::read_to_string(project.path("krakend.yml"))?;
    ensure!(
        migrated == "# ours\nversion: 4\nextra_config:\n  security/cors: {}\n",
        "{migrated}"
    );
    project
        .krakend("check --strict -c krakend.yml", &[], 0)
        .map(drop)
}

#[tokio::test]
async fn a_reload_reads_a_changed_script_although_the_document_is_the_same() -> Result<()> {
    let project = ProjectDir::new()?;
    let extra = json!({"modifier/lua-endpoint": {"sources": ["guard.lua"], "pre": "guard()"}});
    project.write("krakend.json", project.document(&extra))?;
    for gateway in gateway_flags() {
        project.write("guard.lua", "function guard() end")?;
        let line = format!("run {gateway} -c krakend.json");
        let process = project.start(&line, &[]).await?;
        ensure!(
            project.status(HttpRequest::get("/a")).await? == 200,
            "{gateway}"
        );
        project.write("guard.lua", "function guard() custom_error('no', 401) end")?;
        kill(Pid::from_raw(process.pid()), Signal::SIGHUP)?;
        until("the new script refuses", TIMEOUT, || async {
            Ok(match project.status(HttpRequest::get("/a")).await? {
                401 => PollResult::Ready(()),
                _ => PollResult::Pending(project.log()),
            })
        })
        .await?;
        stop(process).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_reload_refuses_a_template_that_no_longer_renders() -> Result<()> {
    let project = ProjectDir::new()?;
    let named = |name: &str| project.document(&json!({"@name": name}));
    project.write("krakend.json", named("{{ lower `A` }}"))?;
    let environment = [("FC_ENABLE", "1")];
    let process = project.start("run -c krakend.json", &environment).await?;
    project.write("krakend.json", named("{{ lowr `A` }}"))?;
    kill(Pid::from_raw(process.pid()), Signal::SIGHUP)?;
    until("the reload is refused", TIMEOUT, || async {
        let log = project.log();
        Ok(PollResult::ready_if(log.contains("cannot reload"), log))
    })
    .await?;
    stop(process).await
}
