//! Hands a template to a real KrakenD, for the Sprig functions that `krakend-template` does not have.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::{TemplateLayout, bundle_relative_path};

/// Appears in the output of `version` when `krakend` is a link to the node binary, and not a real KrakenD.
pub const COMPAT_SHIM_MARKER: &str = "krakend-node";
const PROCESS_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// KrakenD did not render the template.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    #[error("cannot run KrakenD: {0}")]
    NotRun(#[from] io::Error),
    /// The template was rejected. The message is usually KrakenD's own output.
    #[error("{0}")]
    Rejected(String),
}

/// A template with everything that it may read. Paths are relative to one directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SelfContainedTemplate {
    pub main: String,
    pub settings: Option<String>,
    pub partials: Option<String>,
    pub templates: Option<String>,
    pub files: BTreeMap<String, String>,
    pub environment: BTreeMap<String, String>,
}

/// Finds the first real KrakenD binary, trying `preferred` and then the `PATH`. This call blocks.
pub fn find_krakend(preferred: Option<&Path>) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|dir| dir.join("krakend"));
    let mut candidates = preferred.map(Path::to_path_buf).into_iter().chain(on_path);
    candidates.find(|program| {
        let output = run(Command::new(program).arg("version"));
        output.is_ok_and(|text| {
            text.contains("KrakenD Version:") && !text.contains(COMPAT_SHIM_MARKER)
        })
    })
}

/// Renders `text` with this process's working directory and environment, without the `hidden` variables. Blocks.
///
/// # Errors
/// See [`RenderError`].
pub fn render_in_place(
    krakend: &Path,
    layout: &TemplateLayout,
    text: &str,
    hidden: &[&str],
) -> Result<String, RenderError> {
    let scratch = tempfile::tempdir()?;
    // The main file's name is also its template's name.
    let name = Path::new(&layout.main).file_name().unwrap_or_default();
    let main = scratch.path().join("main").join(name);
    write(&main, text)?;
    let mut command = Command::new(krakend);
    for name in hidden {
        command.env_remove(name);
    }
    render(&mut command, &main, scratch.path())
}

impl SelfContainedTemplate {
    /// Renders in a temporary directory, with only the template's own environment variables. This call blocks.
    ///
    /// # Errors
    /// See [`RenderError`].
    pub fn render(&self, krakend: &Path) -> Result<String, RenderError> {
        let scratch = tempfile::tempdir()?;
        let dir = scratch.path().join("bundle");
        let checked_path = |path: &str| {
            let escapes = || format!("{path:?} leads out of the template's directory");
            bundle_relative_path(path).ok_or_else(|| RenderError::Rejected(escapes()))
        };
        for (name, text) in &self.files {
            write(&dir.join(checked_path(name)?), text)
                .map_err(|error| RenderError::Rejected(format!("cannot write {name}: {error}")))?;
        }
        // KrakenD runs in another directory, so a relative path to the binary must be made absolute.
        let mut command = if krakend.components().count() > 1 {
            Command::new(std::path::absolute(krakend)?)
        } else {
            Command::new(krakend)
        };
        // A template must not set the dynamic loader's variables.
        let is_allowed = |name: &str| !name.starts_with("LD_") && !name.contains(['=', '\0']);
        let environment = self.environment.iter().filter(|it| is_allowed(it.0));
        command.env_clear().envs(environment).current_dir(&dir);
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        for (variable, path) in [
            ("FC_SETTINGS", &self.settings),
            ("FC_PARTIALS", &self.partials),
            ("FC_TEMPLATES", &self.templates),
        ] {
            command.env_remove(variable);
            if let Some(path) = path {
                let path = if path == "." {
                    path.clone()
                } else {
                    checked_path(path)?
                };
                std::fs::create_dir_all(dir.join(&path))?;
                command.env(variable, path);
            }
        }
        let main = Path::new(".").join(checked_path(&self.main)?);
        render(&mut command, &main, scratch.path())
    }
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    std::fs::create_dir_all(path.parent().unwrap_or(path))?;
    std::fs::write(path, text)
}

fn render(krakend: &mut Command, main: &Path, scratch: &Path) -> Result<String, RenderError> {
    let result = scratch.join("out.json");
    krakend.env("FC_ENABLE", "1").env("FC_OUT", &result);
    krakend.env("TMPDIR", scratch).env("USAGE_DISABLE", "1");
    let output = run(krakend.args(["check", "-c"]).arg(main))?;
    // Only the rendered file matters. The check itself may fail, for example where a reference stands in for a number.
    std::fs::read_to_string(result).map_err(|_| RenderError::Rejected(output.trim().to_owned()))
}

/// Runs the command to completion, and returns its combined stdout and stderr.
fn run(command: &mut Command) -> Result<String, RenderError> {
    // Output goes to a file, because an undrained pipe would block the child.
    let log = tempfile::NamedTempFile::new()?;
    command.stdin(Stdio::null());
    command.stdout(log.as_file().try_clone()?);
    command.stderr(log.as_file().try_clone()?);
    let mut child = command.spawn()?;
    let deadline = Instant::now() + PROCESS_TIMEOUT;
    while child.try_wait()?.is_none() {
        if Instant::now() >= deadline {
            child.kill()?;
            child.wait()?;
            let reason = format!(
                "KrakenD did not finish within {} s",
                PROCESS_TIMEOUT.as_secs()
            );
            return Err(RenderError::Rejected(reason));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(String::from_utf8_lossy(&std::fs::read(log.path())?).into_owned())
}
