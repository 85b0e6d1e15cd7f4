//! Records the commit that a publication comes from, and refuses one that is older than its owner's last.

use std::path::Path;
use std::process::{Command, Stdio};

use krakend_api as api;
use krakend_log::print_stderr;

use crate::output::{EXIT_SUPERSEDED, ExitCodeError, OutputFormat};

#[derive(clap::Args)]
pub struct CommitArgs {
    /// Git commit that the content comes from. Exits with 5 if the repository shows it to be an ancestor of the last commit
    /// that this team, or the platform, has published to the fleet
    #[arg(long, value_name = "ID", value_parser = parse_commit)]
    pub commit: Option<String>,
    /// Publish such a commit all the same
    #[arg(long, requires = "commit")]
    allow_older_commit: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommitOrder {
    /// It is the last commit, or a descendant of it.
    NotOlder,
    Older,
    /// The repository lacks one of them or the history between them, or they are on different branches.
    Unknown,
}

fn is_commit(text: &str) -> bool {
    (7..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub fn parse_commit(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    if !is_commit(text) {
        return Err("expected 7 to 64 hexadecimal digits, as `git rev-parse HEAD` prints them");
    }
    Ok(text.to_ascii_lowercase())
}

impl CommitArgs {
    /// `file` is in the repository.
    pub fn query_parameters(
        &self,
        owner: &api::Owner,
        file: &Path,
        output: OutputFormat,
    ) -> anyhow::Result<Vec<String>> {
        let Some(commit) = &self.commit else {
            return Ok(Vec::new());
        };
        let warn = |text: String| {
            if output == OutputFormat::Table {
                print_stderr!("warning: {text}");
            }
        };
        let mut parameters = vec![format!("commit={commit}")];
        if self.allow_older_commit {
            return Ok(parameters);
        }
        let last = owner.last_commit.as_deref().filter(|last| is_commit(last));
        match last.map(|last| (last, order(file, commit, last))) {
            Some((last, CommitOrder::Older)) => {
                let text = format!(
                    "commit {commit:.12} is older than {last:.12}, which has been published since, so nothing was published: revert with a new commit, or pass --allow-older-commit"
                );
                return Err(ExitCodeError::with_code(EXIT_SUPERSEDED, text));
            }
            Some((last, CommitOrder::Unknown)) => warn(format!(
                "cannot tell whether commit {commit:.12} is newer than {last:.12}, which was published last: the repository lacks that commit or its history, or it is on another branch"
            )),
            Some((_, CommitOrder::NotOlder)) | None => {}
        }
        parameters.push(format!("after_commit={}", last.unwrap_or_default()));
        Ok(parameters)
    }
}

fn order(file: &Path, commit: &str, last: &str) -> CommitOrder {
    let parent = file.parent().filter(|parent| parent.is_dir());
    let directory = if file.is_dir() {
        file
    } else {
        parent.unwrap_or(Path::new("."))
    };
    let is_ancestor = |ancestor: &str, descendant: &str| {
        let mut git = Command::new("git");
        git.current_dir(directory)
            .args(["merge-base", "--is-ancestor", ancestor, descendant]);
        let status = git.stdin(Stdio::null()).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    };
    if commit.starts_with(last) || last.starts_with(commit) || is_ancestor(last, commit) {
        CommitOrder::NotOlder
    } else if is_ancestor(commit, last) {
        CommitOrder::Older
    } else {
        CommitOrder::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_repository_can_show_that_a_commit_is_older() {
        if krakend_test_tools::find_on_path("git").is_none() {
            krakend_test_tools::skip("no git on the PATH");
            return;
        }
        let repository = tempfile::tempdir().expect("a directory");
        let git = |arguments: &str| {
            let mut git = Command::new("git");
            git.current_dir(repository.path()).args([
                "-c",
                "user.name=ci",
                "-c",
                "user.email=ci@example.org",
            ]);
            let output = git.args(arguments.split(' ')).output().expect("git runs");
            assert!(output.status.success(), "{output:?}");
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        };
        let commit = |message: &str| {
            git(&format!("commit --allow-empty --no-gpg-sign -m {message}"));
            git("rev-parse HEAD")
        };
        git("init");
        let first = commit("first");
        let second = commit("second");
        git(&format!("checkout {first}"));
        let beside = commit("beside");
        let file = repository.path().join("krakend.json");
        assert_eq!(order(&file, &second, &first), CommitOrder::NotOlder);
        assert_eq!(order(&file, &second, &second[..8]), CommitOrder::NotOlder);
        assert_eq!(order(&file, &first, &second), CommitOrder::Older);
        assert_eq!(order(&file, &beside, &second), CommitOrder::Unknown);
        assert_eq!(order(&file, &first, &"a".repeat(40)), CommitOrder::Unknown);
    }
}
