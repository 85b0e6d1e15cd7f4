//! Serves a local configuration file, and reloads it with the same checks as a published version.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use krakend_gateway::{CheckTarget, acceptance_advice, check, protection_gaps};
use parking_lot::RwLock;

use super::{ConfigLoadError, LocalConfig, check_target};
use crate::applier::OrderApplier;
use crate::disk;
use crate::runtime::{ActiveEngine, ApplyError, GatewayRuntime};

/// The reason why a reload failed or was rejected.
#[derive(Debug, thiserror::Error)]
enum ReloadError {
    #[error(transparent)]
    Load(#[from] ConfigLoadError),
    #[error("{}", .0.join("\n"))]
    Unsafe(Vec<String>),
    #[error(transparent)]
    Gateway(#[from] ApplyError),
}

/// A configuration file, with the content that was last loaded from it.
pub struct LocalConfigFile {
    path: PathBuf,
    krakend: Option<PathBuf>,
    current: RwLock<Option<Arc<LocalConfig>>>,
}

impl LocalConfigFile {
    /// `krakend` is the binary that renders templates whose functions the node does not implement.
    pub(crate) fn new(path: PathBuf, krakend: Option<PathBuf>) -> Self {
        Self {
            path,
            krakend,
            current: RwLock::default(),
        }
    }

    pub(crate) fn current(&self) -> Option<Arc<LocalConfig>> {
        self.current.read().clone()
    }

    /// Loads the file for the first time. Like KrakenD, it accepts content that a reload would reject.
    pub(crate) fn load(&self) -> Result<Arc<LocalConfig>, ConfigLoadError> {
        let config = Arc::new(self.read()?);
        self.set_current(config.clone());
        Ok(config)
    }

    /// Logs the warnings that the current content has for the engine of `runtime`.
    pub(crate) fn log_warnings(&self, runtime: &dyn GatewayRuntime) {
        if let Some(config) = self.current() {
            let document = runtime.overrides().apply(&config.document);
            config.log_warnings(&self.path, &check(&document, target(runtime)));
        }
    }

    /// Reads the file again and serves it. If that fails, the gateway keeps its configuration. A node in a fleet passes its
    /// `applier`, which refuses protections that the gateway would ignore.
    pub(crate) async fn reload(
        &self,
        runtime: &dyn GatewayRuntime,
        applier: Option<&OrderApplier>,
    ) {
        // Standard input can be read only once.
        if krakend_settings::is_stdio(&self.path) {
            return crate::node::reload_certificates(runtime).await;
        }
        let file = self.path.display();
        match self.try_reload(runtime, applier).await {
            Ok(()) => {
                self.log_warnings(runtime);
                tracing::info!("reloaded {file}");
            }
            Err(error) => {
                let reason = replace_candidate_path(&self.path, &error.to_string());
                tracing::error!(
                    "cannot reload {file}, keeping the previous configuration: {reason}"
                );
            }
        }
    }

    async fn try_reload(
        &self,
        runtime: &dyn GatewayRuntime,
        applier: Option<&OrderApplier>,
    ) -> Result<(), ReloadError> {
        let config = self.read()?;
        let document = config.servable_document(runtime).await;
        let document = document.map_err(ApplyError::from)?;
        if let Some(applier) = applier {
            let required = applier.require_local_enforcement(&config.document).await;
            required.map_err(ApplyError::from)?;
        }
        let regressions = self.regressions(&config, runtime);
        if !regressions.is_empty() {
            return Err(ReloadError::Unsafe(regressions));
        }
        runtime.dry_run(runtime.kind().engine(), &document).await?;
        // Applying the same document keeps the KrakenD process, which would miss changed scripts or key sets, so restart it
        // instead.
        let is_same = self
            .current()
            .is_some_and(|it| it.document == config.document);
        if is_same && runtime.rendered_file().is_some() {
            runtime.restart().await?;
        } else {
            runtime.apply(&document).await?;
        }
        self.set_current(Arc::new(config));
        Ok(())
    }

    /// Lists the template gaps and ineffective protections of `next` that the current content does not have.
    fn regressions(&self, next: &LocalConfig, runtime: &dyn GatewayRuntime) -> Vec<String> {
        let current = self.current();
        let known_gaps = current.as_ref().map_or(&[][..], |it| &it.gaps);
        // Line numbers move with every edit, so gaps are matched by file and kind, each at most once.
        let mut unmatched: Vec<_> = known_gaps.iter().collect();
        let gaps = next.gaps.iter().filter(|gap| {
            let mut known = unmatched.iter();
            let index =
                known.position(|it| it.kind == gap.kind && it.position.file == gap.position.file);
            index.map(|index| unmatched.swap_remove(index)).is_none()
        });
        let mut reasons: Vec<String> = gaps.map(ToString::to_string).collect();
        let was_rendered = current
            .as_ref()
            .is_some_and(|it| it.substitutions.is_some());
        reasons.extend(next.template_error.clone().filter(|_| was_rendered));
        let subjects = |config: &LocalConfig| {
            let document = runtime.overrides().apply(&config.document);
            let gaps = protection_gaps(&document, target(runtime).gateways);
            BTreeSet::from_iter(gaps.into_iter().map(|gap| gap.subject))
        };
        let added = &subjects(next) - &current.as_deref().map(subjects).unwrap_or_default();
        let document = runtime.overrides().apply(&next.document);
        if !added.is_empty() {
            let findings = check(&document, target(runtime)).findings;
            let findings = findings.iter().filter(|it| added.contains(&it.subject));
            reasons.extend(
                findings
                    .map(|finding| format!("{finding} ({})", acceptance_advice(&finding.subject))),
            );
            if reasons.is_empty() {
                reasons.extend(added);
            }
        }
        reasons
    }

    fn read(&self) -> Result<LocalConfig, ConfigLoadError> {
        disk::run_blocking(|| LocalConfig::load(&self.path, self.krakend.as_deref()))
    }

    fn set_current(&self, config: Arc<LocalConfig>) {
        *self.current.write() = Some(config);
    }
}

fn target(runtime: &dyn GatewayRuntime) -> CheckTarget {
    match runtime.kind() {
        ActiveEngine::Embedded => check_target(None),
        ActiveEngine::Krakend { version } => check_target(Some(&version)),
    }
}

/// Rewrites a message from KrakenD to name `path`. KrakenD checked a temporary copy, whose path would mean nothing to the user.
pub(crate) fn replace_candidate_path(path: &Path, message: &str) -> String {
    let (mut output, mut rest) = (String::new(), message);
    while let Some(index) = rest.find("/gateway-candidate-") {
        let before = &rest[..index];
        let begins = ["'", ": "].map(|mark| before.rfind(mark).map(|found| found + mark.len()));
        let begin = begins.into_iter().flatten().max().unwrap_or(0);
        let length = rest[index..]
            .find(".json")
            .map(|found| found + ".json".len());
        output.push_str(&rest[..begin]);
        output.push_str(&path.display().to_string());
        rest = &rest[index + length.unwrap_or(rest.len() - index)..];
    }
    output + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn krakend_s_message_names_the_file_that_was_given() {
        let message = |file: &str| {
            format!(
                "Parsing configuration file: {file}\nERROR parsing the configuration file:\t'{file}': EOF"
            )
        };
        let original = message("/tmp/a b/gateway-candidate-12.json");
        let output = replace_candidate_path(Path::new("/etc/krakend.json"), &original);
        assert_eq!(output, message("/etc/krakend.json"));
        assert_eq!(
            replace_candidate_path(Path::new("/a"), "no file"),
            "no file"
        );
    }
}
