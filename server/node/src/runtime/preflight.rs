//! Checks that the files and ports which a configuration needs are available. Without them a gateway usually still starts, but
//! misbehaves.

use std::collections::BTreeSet;

use krakend_bundle::for_each_file;
use krakend_gateway::{CheckStrictness, check_files};

use super::ConfigRefusedError;
use super::krakend::{ExtraListener, extra_listeners};

/// The maximum number of findings that one refusal lists.
const MAX_REPORTED_FINDINGS: usize = 10;

/// Refuses a configuration that references unreadable files. May block on the disk.
pub(super) fn require_files(document: &[u8]) -> Result<(), ConfigRefusedError> {
    require_readable_files(document, |_| true)
}

/// Refuses a configuration for a real KrakenD whose scripts or GraphQL queries are missing or broken. KrakenD would start,
/// and then fail each request or let clients send the backend any operation. May wait for the disk.
pub(super) fn require_scripts(document: &[u8]) -> Result<(), ConfigRefusedError> {
    require_readable_files(document, |key| matches!(key, "sources" | "query_path"))?;
    require_valid_files(document)
}

fn require_readable_files(
    document: &[u8],
    is_required: fn(&str) -> bool,
) -> Result<(), ConfigRefusedError> {
    let mut referenced = BTreeSet::new();
    let mut root = serde_json::from_slice(document).unwrap_or_default();
    for_each_file(&mut root, &mut |file, key| {
        if is_required(key) {
            referenced.insert((file.clone(), key.to_owned()));
        }
    });
    let unreadable = referenced.iter().filter_map(|(file, key)| {
        let error = std::fs::File::open(file).err()?;
        Some(format!(
            "cannot read {file}, which `{key}` names: {error}; put it on this node, publish the directory that has it, or correct the path"
        ))
    });
    refuse_if_any(unreadable.collect())
}

/// Refuses a configuration for a real KrakenD whose scripts or key sets are broken: KrakenD would start, and fail each request. May wait for the disk.
pub(super) fn require_valid_files(document: &[u8]) -> Result<(), ConfigRefusedError> {
    let report = check_files(document, CheckStrictness::Lenient, &|path| {
        std::fs::read(path)
    });
    refuse_if_any(report.errors().map(ToString::to_string).collect())
}

/// Refuses a configuration with a listener that cannot be bound. The ports in `open` are skipped, because the gateway already
/// holds them.
pub(super) async fn require_free_ports(
    document: &[u8],
    open: &[ExtraListener],
) -> Result<(), ConfigRefusedError> {
    let mut needed = extra_listeners(document);
    needed.retain(|listener| open.iter().all(|it| it.port != listener.port));
    needed.dedup_by_key(|listener| listener.address());
    // Keep all sockets bound at the same time, as they would be when serving.
    let (mut sockets, mut errors) = (Vec::new(), Vec::new());
    for listener in needed {
        match listener.bind().await {
            Ok(bound) => sockets.push(bound),
            Err(error) => errors.push(format!(
                "cannot listen on {listener}: {error}; free the port, or choose another"
            )),
        }
    }
    refuse_if_any(errors)
}

fn refuse_if_any(mut findings: Vec<String>) -> Result<(), ConfigRefusedError> {
    findings.truncate(MAX_REPORTED_FINDINGS);
    match findings.join("\n") {
        text if text.is_empty() => Ok(()),
        text => Err(ConfigRefusedError { text }),
    }
}
