//! Tests that clients which are generated from the OpenAPI document publish a version and wait for it.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::process::Command;

use crate::common;
use crate::contract::{find_tool, run, save_openapi_document};
use crate::group::ManagerGroup;
use crate::pool::NodePool;

async fn run_in(group: &ManagerGroup, program: &Path, line: &str) -> Result<String> {
    let mut command = Command::new(program);
    command.args(line.split(' ')).current_dir(group.dir.path());
    command.env("KRAKEND_CM_SERVER", format!("http://{}", group.http(0)));
    command.env("KRAKEND_CM_TOKEN", &group.token);
    let (is_success, output) = run(command, Duration::from_secs(300)).await?;
    ensure!(is_success, "{} {line}: {output}", program.display());
    Ok(output)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_python_and_a_typescript_client_publish_and_wait() -> Result<()> {
    let (Some(generator), Some(python), Some(npm_tools)) = (
        find_tool("openapi-python-client"),
        find_tool("python"),
        common::npm_tools(),
    ) else {
        return Ok(());
    };
    let group = ManagerGroup::start(1).await?;
    let pool = NodePool::start(&group, 1).await?;
    let dir = group.dir.path();
    save_openapi_document(&group).await?;
    std::fs::write(
        dir.join("publish.py"),
        include_str!("generated_clients/publish.py"),
    )?;
    std::fs::write(
        dir.join("publish.mts"),
        include_str!("generated_clients/publish.mts"),
    )?;
    std::os::unix::fs::symlink(npm_tools.join("node_modules"), dir.join("node_modules"))?;

    run_in(
        &group,
        &generator,
        "generate --meta none --path openapi.json --output-path client",
    )
    .await?;
    assert_eq!(
        run_in(&group, &python, "publish.py").await?,
        "v1 is on 1 node\n"
    );

    let programs = npm_tools.join("node_modules/.bin");
    run_in(
        &group,
        &programs.join("openapi-typescript"),
        "openapi.json --output schema.d.mts --default-non-nullable=false",
    )
    .await?;
    run_in(
        &group,
        &programs.join("tsc"),
        "--strict --skipLibCheck --module nodenext --target es2022 publish.mts",
    )
    .await?;
    assert_eq!(
        run_in(&group, Path::new("node"), "publish.mjs").await?,
        "v2 is on 1 node\n"
    );
    ensure!(pool.status(0).await?["applied"]["number"] == 2);
    Ok(())
}
