//! A node of the first release among those of this version.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use jepsen_like_tests::wait::{Seen, until};

use crate::common;
use crate::group::LIMIT;
use crate::staged::{NODES, Staged};

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_node_takes_part_in_rollouts_and_is_never_given_a_bundle() -> Result<()> {
    let Some(released) = std::env::var_os("KRAKEND_PREVIOUS_BIN").map(PathBuf::from) else {
        common::say_skipped("an earlier node: KRAKEND_PREVIOUS_BIN names no earlier programs");
        return Ok(());
    };
    let earlier = released.join("krakend-node");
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
