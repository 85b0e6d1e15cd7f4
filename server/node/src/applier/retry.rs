//! Retries a version that lacked only a secret or a file, if the node has no other version to serve. Agents such as Vault's write
//! those inputs some seconds after the node has started.

use std::sync::Arc;

use super::{OrderApplier, RETRY_INTERVAL};

/// A version that cannot start because a secret or a file is missing or broken on this machine.
#[derive(Clone)]
pub(super) struct IncompleteVersion {
    document: Arc<Vec<u8>>,
    number: u64,
    error: String,
}

impl OrderApplier {
    /// Returns the number of the version that is waiting for an input, and the error that names the input.
    pub fn missing_input(&self) -> Option<(u64, String)> {
        let incomplete = self.incomplete()?;
        Some((incomplete.number, incomplete.error))
    }

    /// Records that a version failed to start, so that it is retried if it only lacks an input. A node that serves another
    /// version does not retry, because the publisher has already received its refusal.
    pub(super) fn record_failure(&self, number: u64, document: &Arc<Vec<u8>>) {
        let is_serving = self.state.lock().serving;
        let error = (!is_serving).then(|| self.input_error(document)).flatten();
        if error.is_some() {
            tracing::info!(
                "version {number} is tried again as soon as its secrets and files are there"
            );
        }
        self.set_incomplete(error.map(|error| IncompleteVersion {
            document: document.clone(),
            number,
            error,
        }));
    }

    /// Returns when the inputs of an incomplete version have changed, and never if there is none.
    pub(super) async fn wait_for_inputs(&self) {
        loop {
            let Some(incomplete) = self.incomplete() else {
                return std::future::pending().await;
            };
            tokio::time::sleep(RETRY_INTERVAL).await;
            // Another error is progress too, and may be about a file that the gateway can do without.
            if self.input_error(&incomplete.document) != Some(incomplete.error) {
                self.state.lock().refused = None;
                return self.set_incomplete(None);
            }
        }
    }

    fn input_error(&self, document: &Arc<Vec<u8>>) -> Option<String> {
        let error = match self.bundles.resolved_version(document) {
            Ok(resolved) => self
                .runtime
                .check_local_inputs(resolved.document())
                .err()?
                .to_string(),
            Err(refusal) => refusal.to_string(),
        };
        Some(krakend_log::redact(&error).into_owned())
    }

    fn incomplete(&self) -> Option<IncompleteVersion> {
        let incomplete = self.incomplete.lock().clone();
        incomplete.filter(|_| !self.state.lock().serving)
    }

    fn set_incomplete(&self, incomplete: Option<IncompleteVersion>) {
        *self.incomplete.lock() = incomplete;
    }
}
