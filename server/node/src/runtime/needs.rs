//! What a configuration needs of the machine. Without it a gateway mostly starts all the same, and serves wrongly.

use std::collections::BTreeSet;

use krakend_gateway::as_krakend_reads;
use serde_json::Value;

use super::Refusal;
use super::krakend::{Listener, listeners_of};

/// A part of a section's name, under its short and its old one; and the keys in it, at any depth, that name files.
const FILES: [(&str, &[&str]); 7] = [
    ("client_tls", CLIENT_TLS),
    ("backend/http/client", CLIENT_TLS),
    ("auth/validator", KEYS),
    ("auth/signer", KEYS),
    ("krakend-jose/", KEYS),
    ("lua", &["sources"]),
    ("graphql", &["query_path"]),
];
const CLIENT_TLS: &[&str] = &["ca_certs", "certificate", "private_key"];
const KEYS: &[&str] = &["jwk_local_path", "jwk_local_ca"];
/// So many are named in one refusal.
const MAX_TOLD: usize = 10;

/// Refuses a configuration that names files which cannot be read. May wait for the disk.
pub(super) fn files(document: &[u8]) -> Result<(), Refusal> {
    let root: Value = serde_json::from_slice(document).unwrap_or_default();
    let root = as_krakend_reads(&root);
    let unreadable = named_files(&root).into_iter().filter_map(|(file, key)| {
        let error = std::fs::File::open(file).err()?;
        Some(format!(
            "cannot read {file}, which `{key}` names: {error}; put it on this node, or correct the path"
        ))
    });
    refuse(unreadable.collect())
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

/// Each with the key that names it.
fn named_files(root: &Value) -> BTreeSet<(&str, &str)> {
    let parents = items(&root["endpoints"]).chain(items(&root["async_agent"]));
    let levels = parents.flat_map(|parent| items(&parent["backend"]).chain([parent]));
    let extras = levels.chain([root]);
    let extras = extras.filter_map(|level| level["extra_config"].as_object());
    let sections = extras.flatten().map(|(name, it)| (name.as_str(), it));
    let mut found = BTreeSet::new();
    for (name, section) in sections.chain([("client_tls", &root["client_tls"])]) {
        if let Some((_, keys)) = FILES.iter().find(|(part, _)| name.contains(part)) {
            collect(section, "", keys, &mut found);
        }
    }
    found
}

fn collect<'a>(
    value: &'a Value,
    key: &'a str,
    keys: &[&str],
    found: &mut BTreeSet<(&'a str, &'a str)>,
) {
    match value {
        // What a template makes of a name is known to KrakenD alone.
        Value::String(file) if keys.contains(&key) && !file.is_empty() && !file.contains("{{") => {
            found.insert((file, key));
        }
        Value::Array(items) => items.iter().for_each(|it| collect(it, key, keys, found)),
        Value::Object(members) => {
            for (key, member) in members {
                collect(member, key, keys, found);
            }
        }
        _ => {}
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_are_found_at_every_level_and_only_where_a_gateway_reads_them() {
        let root = json!({
            "client_tls": {"ca_certs": ["a.pem"], "client_certs": [{"certificate": "b.pem", "private_key": ""}]},
            "extra_config": {"github.com/devopsfaith/krakend-lua/router": {"sources": ["c.lua", "{{ env \"X\" }}"]}},
            "endpoints": [{
                "extra_config": {
                    "auth/validator": {"jwk_local_path": "d.json"},
                    "proxy": {"static": {"data": {"sources": ["no file"]}}},
                },
                "backend": [{"extra_config": {"backend/graphql": {"query_path": "e.graphql"}}}],
            }],
        });
        let files: Vec<_> = named_files(&root).into_iter().map(|it| it.0).collect();
        assert_eq!(files, ["a.pem", "b.pem", "c.lua", "d.json", "e.graphql"]);
        assert!(named_files(&json!([1])).is_empty());
    }
}
