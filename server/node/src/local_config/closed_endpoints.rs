//! Closes the endpoints of a local file whose protections have no effect. Nobody has checked such a file
//! as a publication is checked, and refusing all of it would end the other endpoints too.

use std::collections::BTreeSet;

use krakend_document::member;
use krakend_domain::is_enterprise_version;
use krakend_gateway::{
    CheckStrictness, CheckTarget, ProtectionGap, ServingGateways, protection_gaps,
};
use serde_json::Value;

use super::LocalConfig;
use crate::disk::run_blocking;
use crate::runtime::{ConfigOverrides, ConfigRefusedError, EngineKind, GatewayRuntime};

/// `krakend_version` is `None` for the embedded gateway.
pub(crate) fn check_target(krakend_version: Option<&str>) -> CheckTarget {
    let Some(release) = krakend_version else {
        return CheckStrictness::Strict.into();
    };
    let mut gateways = ServingGateways::default();
    gateways.add_krakend(release, is_enterprise_version(release));
    CheckTarget {
        strictness: CheckStrictness::Lenient,
        gateways,
    }
}

/// The release of the KrakenD that would serve, or `None` for the embedded gateway.
async fn krakend_version(
    runtime: &dyn GatewayRuntime,
) -> Result<Option<String>, ConfigRefusedError> {
    match runtime.kind().engine() {
        EngineKind::Embedded => Ok(None),
        EngineKind::Krakend => runtime.krakend_version().await.map(Some),
    }
}

impl LocalConfig {
    /// The document that the active engine of `runtime` may serve.
    ///
    /// # Errors
    /// The engine would misread a feature of KrakenD Enterprise.
    pub(crate) async fn servable_document(
        &self,
        runtime: &dyn GatewayRuntime,
    ) -> Result<Vec<u8>, ConfigRefusedError> {
        let release = krakend_version(runtime).await?;
        let overridden = runtime.overrides().apply(&self.document);
        self.refuse_ignored_features(&overridden, release.as_deref())?;
        let gateways = check_target(release.as_deref()).gateways;
        let gaps = run_blocking(|| protection_gaps(&overridden, gateways));
        if gaps.is_empty() {
            return Ok(self.document.clone());
        }
        let mut closing = ConfigOverrides::default();
        closing.close_endpoints(affected_endpoints(&gaps, &overridden));
        Ok(closing.apply(&self.document).into_owned())
    }
}

/// A gap in the service affects every endpoint.
fn affected_endpoints(gaps: &[ProtectionGap], document: &[u8]) -> Vec<usize> {
    let indexes: Option<BTreeSet<usize>> = gaps.iter().map(ProtectionGap::endpoint_index).collect();
    if let Some(indexes) = indexes {
        return Vec::from_iter(indexes);
    }
    let root = serde_json::from_slice(document).unwrap_or_default();
    let endpoints = member(&root, "endpoints").and_then(Value::as_array);
    // KrakenD reads a single object as a list of one.
    Vec::from_iter(0..endpoints.map_or(1, Vec::len))
}
