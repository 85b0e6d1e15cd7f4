//! A node of an earlier release among those of this version.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use jepsen_like_tests::wait::{Seen, until};

use crate::common;
use crate::group::LIMIT;
use crate::staged::{NODES, Staged};

/// The node program of the newest release that knows bundles, or of the newest that does not.
fn released_node(knows_bundles: bool) -> Option<PathBuf> {
    let knows = |programs: &Path| {
        let mut help = Command::new(programs.join("krakend-cluster-manager"));
        let help = help.args(["config", "publish", "--help"]).output();
        help.is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains("--variables"))
    };
    let found = super::releases()
        .into_iter()
        .rfind(|it| knows(it) == knows_bundles);
    if found.is_none() {
        common::say_skipped("an earlier node: KRAKEND_PREVIOUS_BIN does not name both releases");
    }
    Some(found?.join("krakend-node"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_level_11_takes_templates_that_need_nothing_new_and_is_named_otherwise()
-> Result<()> {
    let Some(earlier) = released_node(true) else {
        return Ok(());
    };
    let mut staged = Staged::start(1).await?;
    staged.pool.restart_as(2, earlier.clone()).await?;
    until("its capabilities are gone", LIMIT, || async {
        let node = staged
            .get(&format!("/v1/nodes/{}", staged.pool.id(2)))
            .await?;
        let is_old = node["capabilities"] == serde_json::json!([]) && node["state"] == "active";
        Ok(if is_old {
            Seen::Yes(())
        } else {
            Seen::No(node.to_string())
        })
    })
    .await?;
    let dir = staged.group.dir.path().join("gateway");
    std::fs::create_dir(&dir)?;
    let template = staged.document("{{ env `STAGE` | upper }}").to_string();
    std::fs::write(dir.join("krakend.tmpl"), template)?;
    let publish = format!("config publish {} --wait", dir.display());
    staged
        .run(&format!("{publish} --var STAGE=prod"), 0)
        .await?;
    ensure!(staged.serving().await? == [2; NODES]);

    let mut newer = staged.document("syntax 4");
    newer["version"] = 4.into();
    for output in [
        staged.run(&publish, 1).await?,
        staged.publish(&newer, "", 1).await?,
    ] {
        ensure!(
            output.contains("krakend-node on node-3 does not have"),
            "{output}"
        );
    }

    // It comes back to a fleet that has taken such a version meanwhile.
    staged.pool.terminate(2).await?;
    staged.publish(&newer, "--wait", 0).await?;
    staged.pool.restart_as(2, earlier).await?;
    until("it counts as refusing", LIMIT, || async {
        let nodes = staged.get("/v1/nodes").await?.to_string();
        Ok(if nodes.contains("the version uses syntax version 4") {
            Seen::Yes(())
        } else {
            Seen::No(nodes)
        })
    })
    .await?;
    ensure!(staged.serving().await? == [2, 3, 3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_node_takes_part_in_rollouts_and_is_never_given_a_bundle() -> Result<()> {
    let Some(earlier) = released_node(false) else {
        return Ok(());
    };
    let mut staged = Staged::start(1).await?;
    // The embedded gateway of that release has no validator.
    let mut plain = staged.document("second");
    plain["endpoints"][1]["extra_config"] = serde_json::json!({});
    staged.publish(&plain, "--wait", 0).await?;
    staged.pool.restart_as(2, earlier.clone()).await?;
    staged.pool.all_joined(LIMIT).await?;
    plain["name"] = "third".into();
    let flags = "--batches each:1 --verify 0s --wait";
    staged.publish(&plain, flags, 0).await?;
    ensure!(staged.serving().await? == [3; NODES]);

    let bundle = "--var STAGE=prod --wait";
    let said = staged.publish(&plain, bundle, 3).await?;
    ensure!(
        said.contains("node-3") && said.contains("upgrade it"),
        "{said}"
    );

    // It comes back to a fleet that has taken a bundle meanwhile.
    staged.pool.terminate(2).await?;
    staged.publish(&plain, bundle, 0).await?;
    staged.pool.restart_as(2, earlier).await?;
    staged.pool.all_joined(LIMIT).await?;
    let node = until("it counts as refusing", LIMIT, || async {
        let nodes = staged.get("/v1/nodes").await?.to_string();
        Ok(match nodes.contains("the version is a bundle") {
            true => Seen::Yes(()),
            false => Seen::No(nodes),
        })
    });
    node.await?;
    ensure!(staged.serving().await? == [3, 5, 5]);
    Ok(())
}
