//! Starts a node on the data directory that a node of release 0.4.0 left when it was killed as a canary.
//!
//! Its group no longer exists, so the key in `fixtures/node-14` protects nothing. Never regenerate these files.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::ChildProcess;

use crate::common::wait_for_status;
use crate::group::TIMEOUT;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_serves_the_version_and_the_keys_that_the_previous_release_stored() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let data_dir = dir.path().join("data");
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/node-14");
    ensure!(
        Command::new("cp")
            .arg("-R")
            .args([&fixture, &data_dir])
            .status()?
            .success()
    );
    let ports = reserve_many(4)?;
    let [gateway, gossip, api, absent_manager] = [0, 1, 2, 3].map(|index| loopback(ports[index]));
    let settings = dir.path().join("service.yml");
    let text = format!(
        "seed: {absent_manager}\nname: gw1\ngateway: embedded\ndata_dir: {}\nlisten: {gateway}\ngossip_listen: {gossip}\napi_listen: {api}\n",
        data_dir.display()
    );
    std::fs::write(&settings, text)?;
    let program = sibling_bin_dir()?.join("krakend-node");
    let arguments = ["--settings", &settings.to_string_lossy()];
    let _node = ChildProcess::start("node", &program, &arguments, &dir.path().join("log"))?;

    wait_for_status(gateway, "/keyed", 401).await?;
    // The backend is gone, so a request that is routed and admitted gets 500.
    for (path, key, status) in [
        ("/new", "none", 500),
        ("/keyed", "valid-key-of-the-fixture", 500),
        ("/keyed", "revoked-key-of-the-fixture", 401),
    ] {
        let request = HttpRequest::get(path).header("authorization", format!("Bearer {key}"));
        let response = request.send(gateway, TIMEOUT).await?;
        ensure!(
            response.status == status,
            "{path} with {key}: {}",
            response.status
        );
    }
    Ok(())
}
