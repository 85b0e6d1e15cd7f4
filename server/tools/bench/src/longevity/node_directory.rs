//! Measures the directory of a real node that applies one bundle after another.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use krakend_storage::directory_bytes;
use serde_json::json;

use super::LongevityArguments;
use crate::group::await_leader;
use crate::managers::{ManagerGroup, write_private};
use crate::nodes::{create_join_token, real_node::RealNodeFactory};
use crate::process::{MemberProcesses, free_ports, run_to_end};
use crate::system_under_test::SystemUnderTest;

const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const NODE_NAME: &str = "node";

/// Publishes one version for each day, and returns the directory's size at each of the `ages`.
pub async fn measure(arguments: &LongevityArguments, dir: &Path, ages: &[u32]) -> Result<Vec<u64>> {
    let mut managers = ManagerGroup::with_size(dir, &arguments.run.manager, 1)?;
    managers.members_mut().start_all()?;
    await_leader(&mut managers).await?;
    let factory = RealNodeFactory {
        managers: &managers,
        program: &arguments.node,
        dir,
        join_token_file: dir.join("join-token"),
    };
    let token = create_join_token(&managers, "default", 1).await?;
    write_private(&factory.join_token_file, &token)?;
    let mut node = MemberProcesses::new(vec![factory.prepare(NODE_NAME, &free_ports(3)?)?.spec]);
    node.start_all()?;
    let started = Instant::now();
    while managers.nodes_active().await? == 0 {
        ensure!(started.elapsed() < JOIN_TIMEOUT, "the node does not join");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let bundle = dir.join("bundle");
    let mut sizes = Vec::new();
    for day in 1..=arguments.days {
        write_bundle(&bundle, day)?;
        let mut publish = Command::new(&arguments.run.manager);
        publish
            .args(["config", "publish", "--yes", "--wait"])
            .arg(&bundle);
        run_to_end(publish.args(managers.client_flags()))?;
        if ages.contains(&day) {
            sizes.push(directory_bytes(&dir.join(NODE_NAME)));
        }
    }
    Ok(sizes)
}

/// Writes a configuration whose endpoint and script differ from those of every other day.
fn write_bundle(dir: &Path, day: u32) -> Result<()> {
    let endpoint = json!({
        "endpoint": format!("/resource-{day:04}"),
        "backend": [{"host": ["http://127.0.0.1:8000"], "url_pattern": "/"}],
        "extra_config": {"modifier/lua-proxy": {"sources": ["script.lua"], "pre": "day()"}},
    });
    let document = json!({"version": 3, "endpoints": [endpoint]});
    let script = format!("function day() return '{day:04}' end\n").repeat(100);
    std::fs::create_dir_all(dir)?;
    std::fs::write(dir.join("krakend.json"), document.to_string())?;
    Ok(std::fs::write(dir.join("script.lua"), script)?)
}
