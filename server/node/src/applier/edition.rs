//! Refuses to run API keys or shared rate limits on KrakenD CE, which ignores them and would leave endpoints open.

use std::collections::BTreeSet;

use krakend_document::{FLEET_PROTECTIONS, for_each_namespace};
use krakend_domain::is_enterprise_version;

use super::OrderApplier;
use crate::bundles::ResolvedVersion;
use crate::disk::run_blocking;
use crate::runtime::{ConfigRefusedError, EngineKind};

impl OrderApplier {
    pub(super) async fn require_enforcement(
        &self,
        engine: EngineKind,
        version: &ResolvedVersion,
    ) -> Result<(), ConfigRefusedError> {
        if engine == EngineKind::Embedded || !self.access.forbids_community_edition() {
            return Ok(());
        }
        let ignored = run_blocking(|| fleet_protections(version.document()));
        if ignored.is_empty() || is_enterprise_version(&self.runtime.krakend_version().await?) {
            return Ok(());
        }
        let ignored = Vec::from_iter(ignored).join(", ");
        Err(ConfigRefusedError {
            text: format!(
                "KrakenD CE ignores {ignored}, and would leave endpoints open or unlimited: run the embedded gateway (`fleets gateway embedded`, or `gateway: embedded` on this node) or KrakenD Enterprise"
            ),
        })
    }
}

fn fleet_protections(document: &[u8]) -> BTreeSet<&'static str> {
    let mut found = BTreeSet::new();
    for_each_namespace(
        &serde_json::from_slice(document).unwrap_or_default(),
        &mut |name, _| {
            found.extend(FLEET_PROTECTIONS.into_iter().find(|it| *it == name));
        },
    );
    found
}
