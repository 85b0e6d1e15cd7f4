//! Refuses to run API keys, passwords or shared rate limits on KrakenD CE, which ignores them and would leave endpoints open.

use std::collections::BTreeSet;

use krakend_document::{NamespaceSpec, for_each_namespace};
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
        if !self.access.forbids_community_edition() {
            return Ok(());
        }
        self.require_support(engine, version.document()).await
    }

    /// Like [`Self::require_enforcement`], for the local file of a node in a fleet. A node that has never enrolled cannot have
    /// served it before.
    pub async fn require_local_enforcement(
        &self,
        document: &[u8],
    ) -> Result<(), ConfigRefusedError> {
        let is_enrolled = self.store.identity().is_ok_and(|it| it.enrolled.is_some());
        if is_enrolled && !self.access.forbids_community_edition() {
            return Ok(());
        }
        self.require_support(self.runtime.kind().engine(), document)
            .await
    }

    async fn require_support(
        &self,
        engine: EngineKind,
        document: &[u8],
    ) -> Result<(), ConfigRefusedError> {
        if engine == EngineKind::Embedded {
            return Ok(());
        }
        let ignored = run_blocking(|| ignored_protections(document));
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

fn ignored_protections(document: &[u8]) -> BTreeSet<&'static str> {
    let mut found = BTreeSet::new();
    for_each_namespace(
        &serde_json::from_slice(document).unwrap_or_default(),
        &mut |name, _| {
            let spec =
                NamespaceSpec::find(name).filter(|spec| spec.is_unsafe_on_community_edition());
            found.extend(spec.map(|spec| spec.name));
        },
    );
    found
}
