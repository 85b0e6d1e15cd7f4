//! What a configuration needs of the machine. Without it a gateway mostly starts all the same, and serves wrongly.

use std::collections::BTreeSet;

use krakend_bundle::for_each_file;
use krakend_gateway::{CheckStrictness, check_files};

use super::Refusal;
use super::krakend::{Listener, listeners_of};

/// So many are named in one refusal.
const MAX_TOLD: usize = 10;

/// Refuses a configuration that names files which cannot be read. May wait for the disk.
pub(super) fn files(document: &[u8]) -> Result<(), Refusal> {
    readable_files(document, |_| true)
}

/// Refuses a configuration for a real KrakenD whose scripts or GraphQL queries are missing or broken. KrakenD would start,
/// and then fail each request or let clients send the backend any operation. May wait for the disk.
pub(super) fn scripts(document: &[u8]) -> Result<(), Refusal> {
    readable_files(document, |key| matches!(key, "sources" | "query_path"))?;
    valid_files(document)
}

fn readable_files(document: &[u8], is_required: fn(&str) -> bool) -> Result<(), Refusal> {
    let mut named = BTreeSet::new();
    let mut root = serde_json::from_slice(document).unwrap_or_default();
    for_each_file(&mut root, &mut |file, key| {
        if is_required(key) {
            named.insert((file.clone(), key.to_owned()));
        }
    });
    let unreadable = named.iter().filter_map(|(file, key)| {
        let error = std::fs::File::open(file).err()?;
        Some(format!(
            "cannot read {file}, which `{key}` names: {error}; put it on this node, publish the directory that has it, or correct the path"
        ))
    });
    refuse(unreadable.collect())
}

/// Refuses a configuration for a real KrakenD whose scripts or key sets are broken: KrakenD would start, and fail each request. May wait for the disk.
pub(super) fn valid_files(document: &[u8]) -> Result<(), Refusal> {
    let report = check_files(document, CheckStrictness::Lenient, &|path| {
        std::fs::read(path)
    });
    refuse(report.errors().map(ToString::to_string).collect())
}

/// Refuses a configuration with a listener that cannot be opened. Those of `open` are the gateway's already.
pub(super) async fn ports(document: &[u8], open: &[Listener]) -> Result<(), Refusal> {
    let mut wanted = listeners_of(document);
    wanted.retain(|listener| open.iter().all(|it| it.port != listener.port));
    wanted.dedup_by_key(|listener| listener.address());
    // Together, as they would serve.
    let (mut held, mut taken) = (Vec::new(), Vec::new());
    for listener in wanted {
        match listener.bind().await {
            Ok(bound) => held.push(bound),
            Err(error) => taken.push(format!(
                "cannot listen on {listener}: {error}; free the port, or choose another"
            )),
        }
    }
    refuse(taken)
}

fn refuse(mut findings: Vec<String>) -> Result<(), Refusal> {
    findings.truncate(MAX_TOLD);
    match findings.join("\n") {
        text if text.is_empty() => Ok(()),
        text => Err(Refusal { text }),
    }
}
