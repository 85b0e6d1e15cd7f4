//! The KrakenD program: where it is, which version, what its check says.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

use crate::runtime::{ApplyError, Refusal, StartError};

/// `version` and `check` answer within milliseconds; a program that does not
/// is not a KrakenD.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// A KrakenD program that answered `version`.
#[derive(Debug, Clone)]
pub(crate) struct Binary {
    pub(crate) path: PathBuf,
    pub(crate) version: String,
}

impl Binary {
    /// Asks the program at `path` for its version.
    pub(crate) async fn open(path: &Path) -> Result<Self, StartError> {
        let refuse = |reason: String| StartError::Krakend {
            path: path.to_path_buf(),
            reason,
        };
        let mut command = scrubbed(path);
        command.arg("version");
        let output = run(command).await.map_err(|e| refuse(e.to_string()))?;
        // KrakenD prints its version to standard error.
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        let version = version_in(&text)
            .ok_or_else(|| refuse(format!("`version` said {:?}", text.trim())))?
            .to_owned();
        Ok(Self {
            path: path.to_path_buf(),
            version,
        })
    }

    /// The first that answers: `preferred`, then `krakend` on the `PATH`.
    pub(crate) async fn find(preferred: Option<&Path>) -> Option<Self> {
        let on_path: Vec<PathBuf> = std::env::var_os("PATH")
            .map(|path| {
                std::env::split_paths(&path)
                    .map(|d| d.join("krakend"))
                    .collect()
            })
            .unwrap_or_default();
        let candidates = preferred.map(Path::to_path_buf).into_iter().chain(on_path);
        for path in candidates.filter(|p| p.is_file()) {
            match Self::open(&path).await {
                Ok(binary) => return Some(binary),
                Err(error) => tracing::warn!(%error, "skipping a krakend program"),
            }
        }
        None
    }

    /// Runs `krakend check -c file`; its words come back unchanged.
    pub(crate) async fn check(&self, file: &Path) -> Result<(), ApplyError> {
        let mut command = scrubbed(&self.path);
        command.arg("check").arg("-c").arg(file);
        let what = format!("running {} check", self.path.display());
        let output = run(command).await.map_err(ApplyError::io(what))?;
        if output.status.success() {
            return Ok(());
        }
        let text = [output.stdout, output.stderr].concat();
        Err(Refusal {
            text: String::from_utf8_lossy(&text).trim_end().to_owned(),
        }
        .into())
    }
}

/// A command that sees the node's environment as a KrakenD of its own would: its licence, the variables of its flexible
/// configuration and of templates, and what KrakenD's documentation lets one override.
pub(crate) fn scrubbed(path: &Path) -> Command {
    let mut command = Command::new(path);
    for (name, value) in std::env::vars_os() {
        if is_left_out(&name.to_string_lossy(), &value.to_string_lossy()) {
            command.env_remove(&name);
        }
    }
    command
        .env("USAGE_DISABLE", "1")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// The node's own secrets.
const SECRETS: [&str; 3] = ["NODE_JOIN_TOKEN", "CM_TOKEN", "CM_SECRET"];
/// `KRAKEND_<KEY>` overrides a root key. These are the node's to write.
const WRITTEN_HERE: [&str; 2] = ["LISTEN_IP", "IDLE_TIMEOUT"];
/// No text can stand for these, and images and scripts use such names for other things.
const NEVER_MEANT: [&str; 8] = [
    "VERSION",
    "HOST",
    "ENDPOINTS",
    "EXTRA_CONFIG",
    "TLS",
    "CLIENT_TLS",
    "PLUGIN",
    "ASYNC_AGENT",
];

fn is_left_out(name: &str, value: &str) -> bool {
    let Some(key) = name.strip_prefix("KRAKEND_") else {
        return false;
    };
    let known = [&SECRETS[..], &WRITTEN_HERE, &NEVER_MEANT].concat();
    // Kubernetes gives a service called `krakend` the port `tcp://10.0.0.1:8080`.
    known.contains(&key) || (key == "PORT" && value.parse::<u16>().is_err())
}

async fn run(mut command: Command) -> std::io::Result<Output> {
    tokio::time::timeout(COMMAND_TIMEOUT, command.output())
        .await
        .map_err(|_| std::io::Error::new(std::io::ErrorKind::TimedOut, "no answer within 20 s"))?
}

fn version_in(text: &str) -> Option<&str> {
    let rest = text
        .lines()
        .find_map(|l| l.strip_prefix("KrakenD Version:"))?;
    Some(rest.trim()).filter(|v| !v.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_overrides_the_configuration_by_accident_is_kept_from_krakend() {
        let kept = [
            ("KRAKEND_LICENSE_BASE64", "bGljZW5jZQ=="),
            ("KRAKEND_LICENSE_PATH", "/etc/krakend/LICENSE"),
            ("KRAKEND_TIMEOUT", "5s"),
            ("KRAKEND_PORT", "9000"),
            ("KRAKEND_SERVICE_HOST", "10.0.0.1"),
            ("KRAKEND_BACKEND_URL", "http://b"),
            ("FC_ENABLE", "1"),
            ("PORT", "tcp://10.0.0.1:8080"),
        ];
        let left_out = [
            ("KRAKEND_PORT", "tcp://10.0.0.1:8080"),
            ("KRAKEND_VERSION", "2.13.8"),
            ("KRAKEND_LISTEN_IP", "0.0.0.0"),
            ("KRAKEND_NODE_JOIN_TOKEN", "secret"),
        ];
        assert!(kept.iter().all(|(name, value)| !is_left_out(name, value)));
        assert!(
            left_out
                .iter()
                .all(|(name, value)| is_left_out(name, value))
        );
    }

    #[test]
    fn the_version_is_read_from_its_line() {
        let text = "KrakenD Version: 2.13.8\nGo Version: 1.26\n";
        assert_eq!(version_in(text), Some("2.13.8"));
        assert_eq!(version_in("usage: krakend"), None);
    }
}
