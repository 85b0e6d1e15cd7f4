//! SIGHUP: what a node has read from files, it reads anew. No request is lost by it.

use std::path::Path;
use std::sync::Arc;

use tokio::signal::unix::Signal;
use tokio::sync::watch;

use crate::applier::Applier;
use crate::desk::Desk;
use crate::disk;
use crate::notify::Notifier;
use crate::runtime::Runtime;
use crate::settings::Settings;

/// What there is to read anew.
pub(super) struct Reload {
    pub(super) settings: Settings,
    pub(super) notifier: Arc<Notifier>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) applier: Arc<Applier>,
    pub(super) desk: Arc<Desk>,
    /// The next session with a manager begins, with the certificate as it is on disk.
    pub(super) session: watch::Sender<()>,
}

impl Reload {
    /// Reads with each signal, until it is dropped.
    pub(super) async fn run(self, mut hangups: Signal) {
        while hangups.recv().await.is_some() {
            self.notifier.reloading();
            tracing::info!("SIGHUP: reloading certificates and the local configuration");
            self.session.send_replace(());
            match &self.settings.config {
                // What a fleet publishes is newer than what the machine came with.
                Some(path) if self.applier.applied().is_none() => {
                    if let Some(document) = serve_file(self.runtime.as_ref(), path).await {
                        self.desk.set_local(document);
                    }
                }
                _ => renew(self.runtime.as_ref()).await,
            }
            self.notifier.ready();
        }
    }
}

async fn renew(runtime: &dyn Runtime) {
    if let Err(error) = runtime.renew_certificates().await {
        tracing::error!("the gateway keeps its previous certificates: {error}");
    }
}

/// Serves the file as it is at this moment. `None` where that fails: then the gateway serves on what it had.
pub(crate) async fn serve_file(runtime: &dyn Runtime, path: &Path) -> Option<Vec<u8>> {
    // Standard input came once.
    if path == Path::new("-") {
        renew(runtime).await;
        return None;
    }
    let file = path.display();
    let reason = match disk::aside(|| krakend_settings::read(path)) {
        Err(error) => error.to_string(),
        Ok(document) => match runtime.apply(&document).await {
            Ok(_) => {
                tracing::info!("reloaded {file}");
                return Some(document);
            }
            Err(error) => naming(path, &error.to_string()),
        },
    };
    tracing::error!("cannot reload {file}, keeping the previous configuration: {reason}");
    None
}

/// KrakenD's words about a file. It was shown a copy, which nobody knows who has not written this.
pub(crate) fn naming(path: &Path, words: &str) -> String {
    let (mut named, mut rest) = (String::new(), words);
    while let Some(at) = rest.find("/gateway-candidate-") {
        let before = &rest[..at];
        let begins = ["'", ": "].map(|mark| before.rfind(mark).map(|found| found + mark.len()));
        let begin = begins.into_iter().flatten().max().unwrap_or(0);
        let length = rest[at..].find(".json").map(|found| found + ".json".len());
        named.push_str(&rest[..begin]);
        named.push_str(&path.display().to_string());
        rest = &rest[at + length.unwrap_or(rest.len() - at)..];
    }
    named + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn krakend_s_words_name_the_file_that_was_given() {
        let words = |file: &str| {
            format!(
                "Parsing configuration file: {file}\nERROR parsing the configuration file:\t'{file}': EOF"
            )
        };
        let shown = words("/tmp/a b/gateway-candidate-12.json");
        let named = naming(Path::new("/etc/krakend.json"), &shown);
        assert_eq!(named, words("/etc/krakend.json"));
        assert_eq!(naming(Path::new("/a"), "no file"), "no file");
    }
}
