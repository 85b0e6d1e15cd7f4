//! What a document is judged by, before it is published.

use axum::{body::Bytes, http::HeaderMap};
use krakend_bundle::{depends_on_node_values, has_reference};
use krakend_domain::{ClusterState, Digest, FleetName, GatewayKind, NodeState};
use krakend_gateway::{CheckStrictness, ConfigReport, Finding, FindingSeverity};
use serde_json::Value;

use super::{LARGE_BYTES, existing};
use crate::http::{
    Api, bundles, deadline::deadline, document::canonical_digest, findings, problem::Failure,
    read::linearizable, threads::blocking,
};

/// Whose rules hold in a fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rules {
    /// KrakenD's own check judges on the nodes.
    Krakend,
    /// What the embedded gateway cannot do is refused.
    Embedded,
    /// The fleet has both gateways, and each must accept the document.
    Both,
    /// There is no node, and nobody has said which gateway there will be: the one that takes the document.
    Either,
}

impl Rules {
    fn of(state: &ClusterState, fleet: &FleetName) -> Self {
        let nodes = state.nodes_of(fleet);
        let nodes = nodes.filter(|node| node.state != NodeState::Removed);
        let gateways: Vec<_> = nodes.map(|node| node.gateway).collect();
        match (gateways.first(), state.declared_gateway(fleet)) {
            (Some(first), _) if gateways.iter().any(|it| it != first) => Self::Both,
            (Some(GatewayKind::Embedded), _) => Self::Embedded,
            (Some(GatewayKind::Krakend), _) => Self::Krakend,
            (None, Some(GatewayKind::Krakend)) => Self::Krakend,
            (None, Some(GatewayKind::Embedded)) => Self::Embedded,
            (None, None) => Self::Either,
        }
    }

    fn examine(self, body: &[u8]) -> (ConfigReport, Option<Value>) {
        match self {
            Self::Krakend => {
                krakend_gateway::check_new_before_krakend(body, CheckStrictness::Lenient)
            }
            Self::Embedded => krakend_gateway::check_new(body, CheckStrictness::Strict),
            Self::Both => krakend_gateway::check_new(body, CheckStrictness::Mixed),
            Self::Either => {
                let (strict, value) = krakend_gateway::check_new(body, CheckStrictness::Mixed);
                if value.is_some() {
                    return (strict, value);
                }
                let (report, value) = krakend_gateway::check_new(body, CheckStrictness::Lenient);
                match value {
                    Some(value) => (with_doubts(&report, strict), Some(value)),
                    None => (report, None),
                }
            }
        }
    }
}

/// A document that is whole only on the nodes, which check it themselves. Here nothing is said of the values that `is_filled_in`.
fn examine_unfinished(
    rules: Rules,
    body: &[u8],
    is_filled_in: &dyn Fn(&str) -> bool,
) -> (ConfigReport, Option<Value>) {
    let strictness = match rules {
        Rules::Embedded => CheckStrictness::Strict,
        Rules::Both => CheckStrictness::Mixed,
        Rules::Krakend | Rules::Either => CheckStrictness::Lenient,
    };
    let (mut report, value) = krakend_gateway::check_new_before_krakend(body, strictness);
    if let Some(root) = &value {
        let stands =
            |it: &Finding| !depends_on_node_values(root, &it.pointer, it.code, is_filled_in);
        report.findings.retain(stands);
        report.summary.retain(|kind| stands(&kind.first));
    }
    (report, value)
}

/// What KrakenD takes and the embedded gateway would refuse, as warnings. `known` is what KrakenD's users hear as well.
fn with_doubts(known: &ConfigReport, mut strict: ConfigReport) -> ConfigReport {
    let doubt = |finding: &mut Finding| {
        let same = |it: &Finding| (it.code, &it.pointer) == (finding.code, &finding.pointer);
        if finding.severity == FindingSeverity::Error && !known.findings.iter().any(same) {
            finding.message = format!("for nodes with a KrakenD only: {}", finding.message);
        }
        finding.severity = FindingSeverity::Warning;
    };
    strict.findings.iter_mut().for_each(doubt);
    let kinds = strict.summary.iter_mut();
    kinds.map(|kind| &mut kind.first).for_each(doubt);
    strict
}

/// Whether every node renders the plain versions that it gets.
fn all_have_fc_enable(state: &ClusterState, fleet: &FleetName) -> bool {
    let nodes = state.nodes_of(fleet);
    let mut nodes = nodes
        .filter(|node| node.state != NodeState::Removed)
        .peekable();
    let has = |id| {
        state
            .node_profile(id)
            .is_some_and(|it| it.overrides.contains_key("FC_ENABLE"))
    };
    nodes.peek().is_some() && nodes.all(|node| has(node.id))
}

async fn checked(
    (api, fleet): (&Api, &FleetName),
    rules: Rules,
    body: &[u8],
) -> Result<(ConfigReport, Digest), Failure> {
    let manifest = bundles::manifest(body)?;
    let is_plain = manifest.is_none();
    let is_template = manifest.as_ref().is_some_and(|it| !it.sources.is_empty());
    let nodes_render = !is_template && api.group.inspect(|state| all_have_fc_enable(state, fleet));
    let check = move |body: &[u8]| {
        let has_references = manifest.as_ref().is_some_and(|it| it.variables.is_some());
        let is_filled_in = |text: &str| {
            (has_references && has_reference(text)) || (nodes_render && text.contains("{{"))
        };
        let (report, value) = if !is_plain || nodes_render {
            examine_unfinished(rules, body, &is_filled_in)
        } else {
            rules.examine(body)
        };
        (report, value.map(|value| canonical_digest(&value)))
    };
    let (mut report, digest) = match body.len() {
        LARGE_BYTES.. => {
            let body = Bytes::copy_from_slice(body);
            blocking(move || check(&body)).await?
        }
        _ => check(body),
    };
    // A KrakenD's acceptance must not lift an error of the embedded gateway.
    let asks_krakend = rules == Rules::Krakend || (rules == Rules::Both && !report.has_errors());
    if digest.is_some() && is_plain && asks_krakend {
        report = findings::with_word(api, fleet, body, report).await?;
    }
    match digest {
        Some(digest) if !report.has_errors() => Ok((report, digest?)),
        _ => Err(findings::refused(&report)),
    }
}

/// Judges a document. A refusal is given by the group's state: this manager may be behind, or have been away.
pub async fn judged(
    api: &Api,
    fleet: &FleetName,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<(ConfigReport, Digest), Failure> {
    let rules = |state: &ClusterState| existing(state, fleet).map(|()| Rules::of(state, fleet));
    let asked = (api, fleet);
    let known = api.group.inspect(rules).ok();
    let judged = match known {
        Some(rules) => Some(Box::pin(checked(asked, rules, body)).await),
        None => None,
    };
    if let Some(Ok(judged)) = judged {
        return Ok(judged);
    }
    let newest = Box::pin(linearizable(api, deadline(headers)?));
    let rules = rules(&newest.await?.state)?;
    match judged {
        // Nothing has changed that would change the answer.
        Some(refused) if known == Some(rules) => refused,
        _ => Box::pin(checked(asked, rules, body)).await,
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::Command;

    use super::*;
    use crate::tested::{Group, NODE};

    const PLUGIN: &[u8] = br#"{"version": 3, "endpoints": [{"endpoint": "/a", "backend": [{"host": ["http://b"], "url_pattern": "/"}]}],
        "extra_config": {"plugin/http-server": {"name": ["own"]}}}"#;

    fn declare(group: &mut Group, gateway: GatewayKind) {
        group.apply(Command::DeclareFleet {
            name: FleetName::default_fleet(),
            gateway,
            by: "admin".into(),
        });
    }

    #[test]
    fn a_fleet_without_nodes_takes_what_either_gateway_takes_unless_somebody_says_which() {
        let fleet = FleetName::default_fleet();
        let mut group = Group::begun(GatewayKind::Krakend);
        assert_eq!(Rules::of(&group.state, &fleet), Rules::Krakend);
        group.apply(Command::LeaveNode {
            node_id: NODE,
            hold_seat: false,
        });
        assert_eq!(Rules::of(&group.state, &fleet), Rules::Either);
        for gateway in [GatewayKind::Embedded, GatewayKind::Krakend] {
            declare(&mut group, gateway);
            let (report, value) = Rules::of(&group.state, &fleet).examine(PLUGIN);
            assert_eq!(value.is_some(), gateway == GatewayKind::Krakend, "{report}");
        }
        // Nodes that are there know better than a word.
        let mut group = Group::begun(GatewayKind::Embedded);
        declare(&mut group, GatewayKind::Krakend);
        assert_eq!(Rules::of(&group.state, &fleet), Rules::Embedded);
    }

    #[test]
    fn what_the_embedded_gateway_would_refuse_is_a_warning_while_nobody_knows() {
        let (report, value) = Rules::Either.examine(PLUGIN);
        assert!(value.is_some() && !report.has_errors(), "{report}");
        let plugin = report
            .findings
            .iter()
            .find(|it| it.pointer.contains("plugin"));
        let plugin = plugin.expect("it is told");
        assert!(
            plugin
                .message
                .starts_with("for nodes with a KrakenD only: ")
        );
        let (report, value) = Rules::Either.examine(b"{\"version\": 2}");
        assert!(value.is_none() && report.has_errors());
    }
}
