//! Refuses a protection that has no effect on the fleet's gateways. One that the fleet serves already
//! blocks no change, unless the change edits it.

use std::collections::{BTreeMap, BTreeSet};

use krakend_bundle::{depends_on_node_values, has_reference};
use krakend_domain::{
    ClusterState, FleetName, GatewayKind, NodeRecord, NodeState, is_enterprise_version,
};
use krakend_gateway::{
    ConfigReport, Finding, FindingSeverity, ProtectionGap, ServingGateways, acceptance_advice,
    node_members, protection_gaps,
};
use serde_json::Value;

use crate::admission::running_nodes;
use crate::document::{parse_manifest, raw_document};
use crate::validation::all_have_fc_enable;

/// An error response lists at most this many findings.
const MAX_LISTED_FINDINGS: usize = 200;
const MAX_NAMED_NODES: usize = 10;

pub fn serving_gateways(state: &ClusterState, fleet: &FleetName) -> ServingGateways {
    let mut nodes = Vec::from_iter(running_nodes(state, fleet));
    if nodes.is_empty() {
        nodes.extend(
            state
                .nodes_of(fleet)
                .filter(|node| node.state == NodeState::Down),
        );
    }
    let mut gateways = ServingGateways {
        has_krakend: nodes.is_empty()
            && state.declared_gateway(fleet) == Some(GatewayKind::Krakend),
        all_name_proxies: !nodes.is_empty() && nodes.iter().all(|node| names_proxies(state, node)),
        ..ServingGateways::default()
    };
    for node in nodes
        .iter()
        .filter(|node| node.gateway == GatewayKind::Krakend)
    {
        let release = &node.gateway_version;
        gateways.add_krakend(release, is_enterprise_version(release));
    }
    gateways
}

fn names_proxies(state: &ClusterState, node: &NodeRecord) -> bool {
    let profile = state.node_profile(node.id);
    profile.is_some_and(|profile| {
        profile
            .overrides
            .contains_key(node_members::PROXIES_SETTING)
    })
}

/// Names the nodes that lack the setting `trusted_proxies`, if others of the fleet have it.
pub fn missing_proxies_advice(state: &ClusterState, fleet: &FleetName) -> Option<String> {
    let (having, lacking): (Vec<_>, Vec<_>) =
        running_nodes(state, fleet).partition(|node| names_proxies(state, node));
    if having.is_empty() || lacking.is_empty() {
        return None;
    }
    let names = lacking.iter().take(MAX_NAMED_NODES);
    let mut names = Vec::from_iter(names.map(|node| node.name.as_str())).join(", ");
    if lacking.len() > MAX_NAMED_NODES {
        names += &format!(" and {} more", lacking.len() - MAX_NAMED_NODES);
    }
    Some(format!(
        "the setting trusted_proxies counts only if every node has it, and is missing on {names}"
    ))
}

/// The gaps of a stored document that no value of a node can close.
pub fn definite_gaps(
    state: &ClusterState,
    fleet: &FleetName,
    document: &[u8],
    gateways: ServingGateways,
) -> Vec<ProtectionGap> {
    let mut gaps = protection_gaps(document, gateways);
    if gaps.is_empty() {
        return gaps;
    }
    let manifest = parse_manifest(document).ok().flatten();
    let has_references = manifest.is_some_and(|manifest| manifest.variables.is_some());
    let nodes_render = all_have_fc_enable(state, fleet);
    let is_filled_in = |text: &str| {
        (has_references && has_reference(text)) || (nodes_render && text.contains("{{"))
    };
    let root: Value = serde_json::from_slice(document).unwrap_or_default();
    gaps.retain(|gap| !depends_on_node_values(&root, &gap.pointer, gap.code, &is_filled_in));
    gaps
}

/// The findings of `report` about gaps that `document` adds or edits, as errors.
pub(crate) fn new_gaps(
    state: &ClusterState,
    fleet: &FleetName,
    document: &[u8],
    report: &ConfigReport,
) -> Vec<Finding> {
    let gateways = serving_gateways(state, fleet);
    let served = served_documents(state, fleet);
    let served = served.flat_map(|document| protection_gaps(&document, gateways));
    let unchanged = unchanged_subjects(served, protection_gaps(document, gateways));
    let all = report.summary.iter().map(|group| &group.first);
    let added =
        all.filter(|finding| finding.drops_protection && !unchanged.contains(&finding.subject));
    let errors = added.take(MAX_LISTED_FINDINGS).map(|finding| Finding {
        severity: FindingSeverity::Error,
        message: format!(
            "{} ({})",
            finding.message,
            acceptance_advice(&finding.subject)
        ),
        ..finding.clone()
    });
    let mut errors = Vec::from_iter(errors);
    if let (Some(first), Some(advice)) = (errors.first_mut(), missing_proxies_advice(state, fleet))
    {
        first.message += &format!("; {advice}");
    }
    errors
}

/// The served subjects under which `gaps` has nothing that is written differently.
fn unchanged_subjects(
    served: impl Iterator<Item = ProtectionGap>,
    gaps: Vec<ProtectionGap>,
) -> BTreeSet<String> {
    let mut written: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for gap in served {
        written.entry(gap.subject).or_default().push(gap.written);
    }
    for gap in gaps {
        if written
            .get(&gap.subject)
            .is_some_and(|values| !values.contains(&gap.written))
        {
            written.remove(&gap.subject);
        }
    }
    written.into_keys().collect()
}

/// The versions that the fleet's nodes serve, or else the fleet's serving version.
fn served_documents(state: &ClusterState, fleet: &FleetName) -> impl Iterator<Item = Vec<u8>> {
    let applied =
        running_nodes(state, fleet).filter_map(|node| Some(node.applied.as_ref()?.number));
    let mut numbers: BTreeSet<u64> = applied.collect();
    if numbers.is_empty() {
        numbers.insert(state.serving_version(fleet));
    }
    let versions = numbers
        .into_iter()
        .filter_map(|number| state.version(fleet, number));
    versions.filter_map(|version| raw_document(version).ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn gaps(rules: &[&str]) -> Vec<ProtectionGap> {
        let rules = Vec::from_iter(rules.iter().map(|rule| json!({"check_expr": rule})));
        let endpoint = json!({
            "endpoint": "/a",
            "backend": [{"host": ["http://b"], "url_pattern": "/"}],
            "extra_config": {"validation/cel": rules},
        });
        let document = json!({"version": 3, "endpoints": [endpoint]}).to_string();
        protection_gaps(document.as_bytes(), ServingGateways::default())
    }

    #[test]
    fn a_served_gap_is_excused_until_it_is_edited_or_joined_by_another() {
        let served = "req_headers.A != 'free'";
        let edited = "req_headers.A != 'trial'";
        for (rules, is_excused) in [
            (&["req_method == 'GET'", served][..], true),
            (&[edited], false),
            (&[served, edited], false),
        ] {
            let unchanged = unchanged_subjects(gaps(&[served]).into_iter(), gaps(rules));
            let are_all_excused = gaps(rules)
                .iter()
                .all(|gap| unchanged.contains(&gap.subject));
            assert_eq!(are_all_excused, is_excused, "{rules:?}");
        }
    }
}
