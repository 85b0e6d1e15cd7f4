//! Locates the KrakenD binary, reads its version, and runs its configuration check.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use krakend_bundle::krakend::COMPAT_SHIM_MARKER;
use tokio::process::Command;

use super::document::KrakendDocument;
use super::gateway_process::write_private;
use crate::disk::run_blocking;
use crate::flexible::CREDENTIAL_VARIABLES;
use crate::runtime::{
    ApplyError, ConfigOverrides, ConfigRefusedError, EngineSelection, RuntimeStartError,
};

/// KrakenD's `version` and `check` finish within milliseconds, so a binary that exceeds this timeout is not a KrakenD.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// A KrakenD binary whose `version` command succeeded.
#[derive(Debug, Clone)]
pub(crate) struct KrakendBinary {
    pub(crate) path: PathBuf,
    pub(crate) version: String,
}

impl KrakendBinary {
    /// Runs the binary at `path` to read its version.
    pub(crate) async fn open(path: &Path) -> Result<Self, RuntimeStartError> {
        let start_error = |reason: String| RuntimeStartError::Krakend {
            path: path.to_path_buf(),
            reason,
        };
        let mut command = scrubbed_command(path);
        command.arg("version");
        let output = run(command).await.map_err(|e| start_error(e.to_string()))?;
        // KrakenD prints its version to standard error.
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        if text.contains(COMPAT_SHIM_MARKER) {
            return Err(RuntimeStartError::CompatShim {
                path: path.to_path_buf(),
            });
        }
        let version = parse_version(&text)
            .ok_or_else(|| start_error(format!("`version` said {:?}", text.trim())))?
            .to_owned();
        Ok(Self {
            path: path.to_path_buf(),
            version,
        })
    }

    /// Returns the first working binary, trying `preferred` and then each `krakend` on the `PATH`.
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
                Err(RuntimeStartError::CompatShim { .. }) => {}
                Err(error) => tracing::warn!(%error, "skipping a krakend program"),
            }
        }
        None
    }

    /// Returns the binary that `choice` selects, or `None` for the embedded gateway.
    pub(crate) async fn choose(
        choice: &EngineSelection,
        preferred: Option<&Path>,
    ) -> Result<Option<Self>, RuntimeStartError> {
        match choice {
            EngineSelection::Embedded => Ok(None),
            EngineSelection::Auto => Ok(Self::find(preferred).await),
            EngineSelection::Krakend(path) => match Self::open(path).await {
                // A link to `krakend-node` may come before the real KrakenD on the PATH.
                Err(error @ RuntimeStartError::CompatShim { .. })
                    if path == Path::new("krakend") =>
                {
                    Self::find(None).await.map(Some).ok_or(error)
                }
                opened => opened.map(Some),
            },
        }
    }

    /// Runs KrakenD's check on a temporary copy of `source` in `work_dir`.
    pub(crate) async fn check_source(
        &self,
        source: &[u8],
        work_dir: &Path,
    ) -> Result<(), ApplyError> {
        static CANDIDATES: AtomicU64 = AtomicU64::new(0);
        // KrakenD's errors cite line numbers, so it gets the original text unless that needs translating.
        let parsed = KrakendDocument::parse(source).ok();
        let translated = parsed.map(|it| it.translated_for(&self.version));
        let translated = translated
            .transpose()?
            .filter(|it| !it.1.changes.is_empty());
        let translated = translated.and_then(|it| serde_json::to_vec_pretty(it.0.root()).ok());
        let candidate = translated.as_deref().unwrap_or(source);
        let number = CANDIDATES.fetch_add(1, Ordering::Relaxed);
        let file = work_dir.join(format!("gateway-candidate-{number}.json"));
        let writing = format!("writing {}", file.display());
        write_private(&file, candidate).map_err(ApplyError::io(writing))?;
        let checked = self.check(&file).await;
        let removing = format!("removing {}", file.display());
        run_blocking(|| std::fs::remove_file(&file)).map_err(ApplyError::io(removing))?;
        checked
    }

    /// Runs `krakend check -c file`. A refusal contains KrakenD's output verbatim.
    async fn check(&self, file: &Path) -> Result<(), ApplyError> {
        let mut command = scrubbed_command(&self.path);
        command.arg("check").arg("-c").arg(file);
        let operation = format!("running {} check", self.path.display());
        let output = run(command).await.map_err(ApplyError::io(operation))?;
        if output.status.success() {
            return Ok(());
        }
        let text = [output.stdout, output.stderr].concat();
        Err(ConfigRefusedError {
            text: String::from_utf8_lossy(&text).trim_end().to_owned(),
        }
        .into())
    }
}

/// Builds a command that inherits the node's environment, such as KrakenD's licence, except for credentials and the variables
/// that the node has already applied.
pub(crate) fn scrubbed_command(path: &Path) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars_os() {
        if is_scrubbed(&name.to_string_lossy()) {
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

/// Whether a variable is hidden from KrakenD. KrakenD gets a finished file, and rendering or overriding it again would undo the
/// node's changes.
fn is_scrubbed(name: &str) -> bool {
    name == "FC_ENABLE"
        || CREDENTIAL_VARIABLES.contains(&name)
        || ConfigOverrides::names_root_key(name)
}

async fn run(mut command: Command) -> std::io::Result<Output> {
    tokio::time::timeout(COMMAND_TIMEOUT, command.output())
        .await
        .map_err(|_| std::io::Error::new(std::io::ErrorKind::TimedOut, "no answer within 20 s"))?
}

fn parse_version(text: &str) -> Option<&str> {
    let rest = text
        .lines()
        .find_map(|l| l.strip_prefix("KrakenD Version:"))?;
    Some(rest.trim()).filter(|v| !v.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn krakend_sees_no_credentials_and_nothing_that_would_change_its_file() {
        for inherited in [
            "KRAKEND_LICENSE_PATH",
            "KRAKEND_SERVICE_HOST",
            "KRAKEND_BACKEND_URL",
            "PORT",
        ] {
            assert!(!is_scrubbed(inherited), "{inherited}");
        }
        for name in [
            "FC_ENABLE",
            "KRAKEND_PORT",
            "KRAKEND_VERSION",
            "KRAKEND_TLS.DISABLED",
            "KRAKEND_NODE_JOIN_TOKEN",
        ] {
            assert!(is_scrubbed(name), "{name}");
        }
    }

    #[test]
    fn the_version_is_read_from_its_line() {
        let text = "KrakenD Version: 2.13.8\nGo Version: 1.26\n";
        assert_eq!(parse_version(text), Some("2.13.8"));
        assert_eq!(parse_version("usage: krakend"), None);
    }
}
