//! A collector copies the audit trails with a token that reads nothing else.

use anyhow::{Result, ensure};
use jepsen_like_tests::managers::write_private;
use serde_json::{Value, json};

use crate::group::ManagerGroup;
use crate::operator::cli_stdout;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collector_resumes_at_its_position_after_the_leader_is_killed() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    group.wait_for_newest_level().await?;
    let [token, position, file] =
        ["auditor", "position", "audit.jsonl"].map(|name| group.dir.path().join(name));
    write_private(
        &token,
        &group
            .create_token(json!({"grants": [{"kind": "audit"}]}))
            .await?,
    )?;
    let line = format!(
        "audit collect --token-file {} --position-file {} --file {}",
        token.display(),
        position.display(),
        file.display()
    );
    let collect = Vec::from_iter(line.split(' '));
    cli_stdout(&group, &["fleets", "create", "before"])?;
    cli_stdout(&group, &collect)?;
    let leader = group.leader().await?;
    group.kill(leader).await?;
    group.leader().await?;
    cli_stdout(&group, &["fleets", "create", "after"])?;
    cli_stdout(&group, &collect)?;
    cli_stdout(&group, &collect)?;

    let text = std::fs::read_to_string(&file)?;
    let mut records = text
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<Vec<Value>, _>>()?;
    records.retain(|record| record["trail"].is_null());
    for pair in records.windows(2) {
        ensure!(pair[1]["previous_hash"] == pair[0]["hash"], "{text}");
    }
    records.retain(|record| record["action"] == "create-fleet");
    let fleets = Vec::from_iter(records.iter().map(|record| &record["subject"]));
    ensure!(fleets == ["before", "after"], "{text}");
    Ok(())
}
