//! Tests that the CLI redacts secrets, since its output may end up in a log, and that it reports unknown names.

use anyhow::{Result, ensure};
use jepsen_like_tests::managers::write_private;

use crate::group::ManagerGroup;
use crate::operator::{cli, cli_stdout};

fn document(secret: &str) -> String {
    let document = serde_json::json!({"version": 3, "endpoints": [{"endpoint": "/a", "backend": [
        {"url_pattern": format!("/b?sig={secret}"), "host": ["http://127.0.0.1:8000"]}]}]});
    document.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_secrets_are_shown_only_on_request() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let file = group.dir.path().join("krakend.json");
    let name = file.display().to_string();
    let publish = |secret: &str, flags: &[&str]| {
        std::fs::write(&file, document(secret))?;
        cli(&group, &[&["config", "publish", &name], flags].concat())
    };
    publish("hunter-one", &[])?;
    let changed = publish("hunter-two", &[])?;
    let text = String::from_utf8_lossy(&changed.stdout).into_owned();
    ensure!(text.contains("(hidden secret 1)"), "{text}");
    ensure!(text.contains("(hidden secret 2)"), "{text}");
    ensure!(!text.contains("hunter"), "{text}");

    let diff = cli_stdout(&group, &["config", "diff", "1", "2", "--unified"])?;
    ensure!(
        diff.contains("(hidden") && !diff.contains("hunter"),
        "{diff}"
    );
    let diff = cli_stdout(&group, &["config", "diff", "1", "2", "--show-secrets"])?;
    ensure!(
        diff.contains("hunter-one") && diff.contains("hunter-two"),
        "{diff}"
    );

    // The publication is rejected because a newer version exists. The error shows that version's diff, which must be redacted
    // too.
    let rejected = publish("hunter-three", &["--parent", "1"])?;
    let text = String::from_utf8_lossy(&rejected.stderr).into_owned();
    ensure!(
        !rejected.status.success() && text.contains("(hidden"),
        "{text}"
    );
    ensure!(!text.contains("hunter"), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_that_names_what_does_not_exist_is_an_error() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    for (line, expected) in [
        ("events --fleet defalt", "did you mean default?"),
        ("events --fleet defalt --follow", "did you mean default?"),
        ("stats --endpoint /nope", "no endpoint /nope"),
        ("stats --fleet nope", "no fleet nope"),
        ("audit list --fleet nope", "no fleet nope"),
        ("audit list --actor nobody", "nobody is called nobody"),
        ("audit export --action publsh", "did you mean publish?"),
    ] {
        let arguments: Vec<_> = line.split(' ').collect();
        let output = cli(&group, &arguments)?;
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        let is_error = output.status.code() == Some(1);
        ensure!(is_error && text.contains(expected), "{line}: {text}");
    }
    // Valid filters succeed even if they match nothing.
    cli_stdout(&group, &["events", "--fleet", "default"])?;
    cli_stdout(&group, &["audit", "list", "--action", "remove-node"])?;
    // Lists may contain spaces and a trailing comma, but an empty list does not mean all fleets.
    cli_stdout(&group, &["events", "--kind", "node_down, node_active,"])?;
    cli_stdout(&group, &["token", "create", "a", "--fleets", " default,"])?;
    let unbound = cli(&group, &["token", "create", "b", "--fleets", ""])?;
    ensure!(unbound.status.code() == Some(1), "{unbound:?}");

    let empty = group.dir.path().join("empty");
    write_private(&empty, "\n")?;
    let empty = empty.display().to_string();
    let output = cli(&group, &["status", "--token-file", &empty])?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(text.contains(&format!("{empty} is empty")), "{text}");
    Ok(())
}
