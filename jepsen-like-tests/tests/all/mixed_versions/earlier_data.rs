//! Starts a manager on what the releases before 0.4.0 stored.
//!
//! Each `fixtures/manager-LEVEL` has the data directory of a killed manager, and its backup. Their
//! groups no longer exist, so the secrets protect nothing. Never regenerate these files.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::cli_stdout;

#[derive(Clone, Copy, Debug)]
enum Source {
    DataDirectory,
    LogAlone,
    Backup,
}

fn start_from(fixture: &Path, source: Source) -> Result<ManagerGroup> {
    let mut group = ManagerGroup::prepare(1, |_| String::new(), |_, binary| Ok(binary.into()))?;
    let secret = fs::read(fixture.join("group-secret"))?;
    fs::write(group.dir.path().join("group-secret"), secret)?;
    let token = fs::read_to_string(fixture.join("data/admin-token"))?;
    group.token = token.trim().into();
    let data_dir = group.managers[0].data_dir();
    if let Source::Backup = source {
        let backup = fixture.join("state.backup").display().to_string();
        let settings = group.managers[0].settings_path().display().to_string();
        cli_stdout(
            &group,
            &["snapshot", "restore", &backup, "--settings", &settings],
        )?;
    } else {
        let mut copy = Command::new("cp");
        copy.arg("-RT").args([&fixture.join("data"), &data_dir]);
        ensure!(copy.status()?.success());
    }
    if let Source::LogAlone = source {
        fs::remove_dir_all(data_dir.join("state"))?;
    }
    group.restart(0)?;
    Ok(group)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_every_earlier_release_opens_whole_and_is_raised_to_level_14() -> Result<()> {
    for level in 10..=13 {
        let fixture =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/manager-{level}"));
        for source in [Source::DataDirectory, Source::LogAlone, Source::Backup] {
            println!("level {level}, {source:?}");
            let group = start_from(&fixture, source)?;
            let list = until("it serves", TIMEOUT, || async {
                let versions = group.get(0, "/v1/fleets/default/versions").await?;
                Ok(PollResult::Ready(versions))
            })
            .await?;
            ensure!(list["versions"][1]["number"] == 1, "{list}");
            ensure!(group.get(0, "/v1/feature-level").await?["level"] == 14);
            let tokens = group.get(0, "/v1/tokens").await?.to_string();
            ensure!(tokens.contains("edge"), "{tokens}");

            let undo = HttpRequest::json("POST", "/v1/fleets/default/rollback", &json!({"to": 1}));
            group.request(0, undo).await?.ok()?;
            let restored = group.get(0, "/v1/fleets/default/versions/3").await?;
            ensure!(restored.to_string().contains("/first"), "{restored}");
        }
    }
    Ok(())
}
