//! Takes the usage of API keys from the gateway. It travels in the statistics samples, so that it is
//! spooled, acknowledged and deduplicated with them.

use krakend_gateway::{AccessStore, KeyUsage};
use krakend_proto::node as wire;

/// What one sample or report carries. The other counts stay in the gateway for the next one.
const MAX_USAGE_BYTES: usize = 900_000;
/// A node that stops takes its remaining usage in at most this many parts.
pub const MAX_FINAL_USAGE_PARTS: usize = 8;

pub fn take_usage(store: &AccessStore) -> Vec<wire::ApiKeyUsage> {
    let usage = store.take_usage(MAX_USAGE_BYTES);
    usage.into_iter().map(to_wire).collect()
}

fn to_wire(usage: KeyUsage) -> wire::ApiKeyUsage {
    let mut reported = wire::ApiKeyUsage {
        digest: usage.digest.map(Vec::from).unwrap_or_default().into(),
        requests: usage.requests,
        errors: usage.errors,
        rejections: usage.rejections,
        last_used_ms: usage.last_used_ms,
        ..wire::ApiKeyUsage::default()
    };
    if let Some(endpoint) = usage.endpoint {
        reported.method.clone_from(&endpoint.method);
        reported.path.clone_from(&endpoint.path);
    }
    reported
}
