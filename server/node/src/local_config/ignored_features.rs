//! Refuses a local file with a feature of KrakenD Enterprise that its gateway would ignore.

use krakend_domain::is_enterprise_version;
use krakend_gateway::{ConfigReport, ServingEdition, ignored_features};

use super::LocalConfig;
use crate::disk::run_blocking;
use crate::runtime::ConfigRefusedError;

impl LocalConfig {
    /// `document` has the overrides applied. `krakend_version` is `None` for the embedded gateway.
    pub(crate) fn refuse_ignored_features(
        &self,
        document: &[u8],
        krakend_version: Option<&str>,
    ) -> Result<(), ConfigRefusedError> {
        let edition = match krakend_version {
            None => ServingEdition::Other,
            Some(version) if is_enterprise_version(version) => ServingEdition::Enterprise,
            Some(_) => ServingEdition::Community,
        };
        let features = run_blocking(|| ignored_features(document, edition));
        if features.is_empty() {
            return Ok(());
        }
        let report = ConfigReport::from_ignored_features(features, document);
        let text = self.describe_all(&report);
        Err(ConfigRefusedError { text })
    }
}
