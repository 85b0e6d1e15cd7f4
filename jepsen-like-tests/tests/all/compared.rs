//! `krakend-node compare`: a real KrakenD serves, and the embedded gateway is asked the same.

use anyhow::{Result, ensure};
use jepsen_like_tests::backend::Backend;
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::options::{find_krakend, sibling_bin_dir};
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::Process;
use jepsen_like_tests::wait::{Seen, until};
use serde_json::json;
use tokio::process::Command;

use crate::common;
use crate::group::LIMIT;

#[tokio::test(flavor = "multi_thread")]
async fn answers_of_both_gateways_are_compared_by_endpoint_while_krakend_serves() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        common::skip("no krakend on the PATH or in KRAKEND_BIN: run `cargo xtask setup`");
        return Ok(());
    };
    let ports = reserve_many(4)?;
    let backend = Backend::start(ports[3]).await?;
    let dir = tempfile::tempdir()?;
    let at = |name: &str| dir.path().join(name);
    let endpoint =
        |path: &str| json!({"endpoint": path, "backend": [{"url_pattern": "/users/{id}"}]});
    let document = json!({
        "version": 3, "port": ports[0], "host": [backend.url()],
        "endpoints": [endpoint("/users/{id}"), endpoint("/people/{id}")],
    });
    std::fs::write(at("krakend.json"), document.to_string())?;
    let settings = format!(
        "name: one\ngateway: krakend\nkrakend_bin: {}\nconfig: {}\ndata_dir: {}\ngossip_listen: {}\napi_listen: {}\n",
        krakend.display(),
        at("krakend.json").display(),
        at("data").display(),
        loopback(ports[1]),
        loopback(ports[2]),
    );
    std::fs::write(at("service.yml"), settings)?;
    let node = sibling_bin_dir()?.join("krakend-node");
    let file = at("service.yml").display().to_string();
    let mut running = Process::start("node", &node, &["--settings", &file], &at("log"))?;
    let ask = async |path: &str| Ask::get(path).send(loopback(ports[0]), LIMIT).await;
    until("the node serves", LIMIT, || async {
        Ok(match ask("/users/7").await {
            Ok(answer) if answer.status == 200 => Seen::Yes(()),
            Ok(answer) => Seen::No(answer.excerpt()),
            Err(error) => Seen::No(format!("{error:#}")),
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
        ask("/users/7").await?;
        // KrakenD hands it to the backend, the embedded gateway lets nothing out of its place.
        ask("/people/%2E%2E").await?;
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    let output = comparing.await??;
    let told = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "{told}");
    let line = |begin: &str| told.lines().find(|line| line.starts_with(begin));
    ensure!(
        line("GET /users/{id}: ").is_some_and(|it| it.ends_with(" compared, all equal")),
        "{told}"
    );
    ensure!(
        line("GET /people/{id}: ").is_some_and(|it| it.ends_with(" different"))
            && told.contains("the embedded gateway 400"),
        "{told}"
    );
    running.terminate()?;
    ensure!(running.wait(LIMIT).await?.success(), "it ends well");
    Ok(())
}
