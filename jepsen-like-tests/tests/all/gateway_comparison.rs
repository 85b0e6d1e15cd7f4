//! Tests `krakend-node compare`, which replays the requests that a real KrakenD serves against the embedded gateway.

use anyhow::{Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use serde_json::json;
use tokio::process::Command;

use crate::group::TIMEOUT;

#[tokio::test(flavor = "multi_thread")]
async fn answers_of_both_gateways_are_compared_by_endpoint_while_krakend_serves() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        return Ok(());
    };
    let ports = reserve_many(4)?;
    let backend = SampleBackend::start(ports[3]).await?;
    let dir = tempfile::tempdir()?;
    let path_of = |name: &str| dir.path().join(name);
    let endpoint =
        |path: &str| json!({"endpoint": path, "backend": [{"url_pattern": "/users/{id}"}]});
    let mut document = json!({
        "version": 3, "port": ports[0], "host": [backend.url()],
        "endpoints": [endpoint("/users/{id}"), endpoint("/people/{id}")],
    });
    // The gateways differ here: only KrakenD lets a script load files.
    let script = json!({"pre": "if dofile == nil then custom_error('no', 400) end"});
    document["endpoints"][1]["extra_config"] = json!({"modifier/lua-endpoint": script});
    std::fs::write(path_of("krakend.json"), document.to_string())?;
    let settings = format!(
        "name: one\ngateway: krakend\nkrakend_bin: {}\nconfig: {}\ndata_dir: {}\ngossip_listen: {}\napi_listen: {}\n",
        krakend.display(),
        path_of("krakend.json").display(),
        path_of("data").display(),
        loopback(ports[1]),
        loopback(ports[2]),
    );
    std::fs::write(path_of("service.yml"), settings)?;
    let node = sibling_bin_dir()?.join("krakend-node");
    let file = path_of("service.yml").display().to_string();
    let mut running = ChildProcess::start("node", &node, &["--settings", &file], &path_of("log"))?;
    let get = async |path: &str| {
        HttpRequest::get(path)
            .send(loopback(ports[0]), TIMEOUT)
            .await
    };
    until("the node serves", TIMEOUT, || async {
        Ok(match get("/users/7").await {
            Ok(response) if response.status == 200 => PollResult::Ready(()),
            Ok(response) => PollResult::Pending(response.excerpt()),
            Err(error) => PollResult::Pending(format!("{error:#}")),
        })
    })
    .await?;

    let mut compare = Command::new(&node);
    compare.args([
        "compare",
        "--settings",
        &file,
        "--share",
        "100",
        "--for-s",
        "4",
    ]);
    let comparing = tokio::spawn(async move { compare.output().await });
    while !comparing.is_finished() {
        get("/users/7").await?;
        get("/people/7").await?;
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    let output = comparing.await??;
    let report = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "{report}");
    let line = |prefix: &str| report.lines().find(|line| line.starts_with(prefix));
    ensure!(
        line("GET /users/{id}: ").is_some_and(|it| it.ends_with(" compared, all equal")),
        "{report}"
    );
    ensure!(
        line("GET /people/{id}: ").is_some_and(|it| it.ends_with(" different"))
            && report.contains("the embedded gateway 400"),
        "{report}"
    );
    running.terminate()?;
    ensure!(running.wait(TIMEOUT).await?.success(), "it ends well");
    Ok(())
}
