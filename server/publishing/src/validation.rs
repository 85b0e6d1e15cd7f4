//! Validates a document against the rules of the fleet's gateways before it is published.

use bytes::Bytes;
use krakend_bundle::{depends_on_node_values, has_reference};
use krakend_domain::{ClusterState, CommandError, Digest, FleetName, GatewayKind, NodeState};
use krakend_gateway::{
    CheckStrictness, CheckTarget, ConfigReport, Finding, FindingSeverity, ServingGateways,
};
use serde_json::Value;

use super::{AdmissionContext, PublishError};
use crate::document::{LARGE_DOCUMENT_BYTES, canonical_digest, parse_manifest};
use crate::serving_gateways;

/// Which gateway's validation rules apply to a fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValidationTarget {
    /// KrakenD's own check, which runs on the nodes, decides.
    Krakend,
    /// Features that the embedded gateway does not support are rejected.
    Embedded,
    /// The fleet has both gateways, and each must accept the document.
    Both,
    /// The fleet has no nodes and no declared gateway, so a document is valid if either gateway accepts it.
    Either,
}

pub fn runs_krakend(state: &ClusterState, fleet: &FleetName) -> bool {
    matches!(
        ValidationTarget::for_fleet(state, fleet),
        ValidationTarget::Krakend | ValidationTarget::Both
    )
}

impl ValidationTarget {
    fn for_fleet(state: &ClusterState, fleet: &FleetName) -> Self {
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

    fn validate(self, gateways: ServingGateways, body: &[u8]) -> (ConfigReport, Option<Value>) {
        let target = |strictness| CheckTarget {
            strictness,
            gateways,
        };
        match self {
            Self::Krakend => {
                krakend_gateway::check_new_before_krakend(body, target(CheckStrictness::Lenient))
            }
            Self::Embedded => krakend_gateway::check_new(body, target(CheckStrictness::Strict)),
            Self::Both => krakend_gateway::check_new(body, target(CheckStrictness::Mixed)),
            Self::Either => {
                let (strict, value) =
                    krakend_gateway::check_new(body, target(CheckStrictness::Mixed));
                if value.is_some() {
                    return (strict, value);
                }
                let (report, value) =
                    krakend_gateway::check_new(body, target(CheckStrictness::Lenient));
                match value {
                    Some(value) => (downgrade_to_warnings(&report, strict), Some(value)),
                    None => (report, None),
                }
            }
        }
    }
}

/// Validates a document whose placeholders are filled in on the nodes, which check the result themselves. Drops the findings
/// about values for which `is_placeholder` is true.
fn validate_with_placeholders(
    rules: ValidationTarget,
    gateways: ServingGateways,
    body: &[u8],
    is_placeholder: &dyn Fn(&str) -> bool,
) -> (ConfigReport, Option<Value>) {
    let strictness = match rules {
        ValidationTarget::Embedded => CheckStrictness::Strict,
        ValidationTarget::Both => CheckStrictness::Mixed,
        ValidationTarget::Krakend | ValidationTarget::Either => CheckStrictness::Lenient,
    };
    let (mut report, value) = krakend_gateway::check_new_before_krakend(
        body,
        CheckTarget {
            strictness,
            gateways,
        },
    );
    if let Some(root) = &value {
        let applies =
            |it: &Finding| !depends_on_node_values(root, &it.pointer, it.code, is_placeholder);
        report.findings.retain(applies);
        report.summary.retain(|kind| applies(&kind.first));
    }
    (report, value)
}

/// Downgrades the embedded gateway's errors to warnings, for a document that KrakenD accepts. `lenient` holds the findings that
/// also apply to KrakenD; all other errors are marked as needing KrakenD.
fn downgrade_to_warnings(lenient: &ConfigReport, mut strict: ConfigReport) -> ConfigReport {
    let downgrade = |finding: &mut Finding| {
        let same = |it: &Finding| (it.code, &it.pointer) == (finding.code, &finding.pointer);
        if finding.severity == FindingSeverity::Error && !lenient.findings.iter().any(same) {
            finding.message = format!("for nodes with a KrakenD only: {}", finding.message);
        }
        finding.severity = FindingSeverity::Warning;
    };
    strict.findings.iter_mut().for_each(downgrade);
    let kinds = strict.summary.iter_mut();
    kinds.map(|kind| &mut kind.first).for_each(downgrade);
    strict
}

/// Whether every node sets `FC_ENABLE`, and therefore renders even plain versions as templates.
pub(crate) fn all_have_fc_enable(state: &ClusterState, fleet: &FleetName) -> bool {
    let nodes = state.nodes_of(fleet);
    let mut nodes = nodes
        .filter(|node| node.state != NodeState::Removed)
        .peekable();
    let has_fc_enable = |id| {
        state
            .node_profile(id)
            .is_some_and(|it| it.overrides.contains_key("FC_ENABLE"))
    };
    nodes.peek().is_some() && nodes.all(|node| has_fc_enable(node.id))
}

async fn validate_with_rules<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    rules: ValidationTarget,
    body: &[u8],
) -> Result<(ConfigReport, Digest), PublishError<C::Error>> {
    let manifest = parse_manifest(body)?;
    let is_plain = manifest.is_none();
    let is_template = manifest.as_ref().is_some_and(|it| !it.sources.is_empty());
    let nodes_render = !is_template && context.inspect(|state| all_have_fc_enable(state, fleet));
    let gateways = context.inspect(|state| serving_gateways(state, fleet));
    let check = move |body: &[u8]| {
        let has_references = manifest.as_ref().is_some_and(|it| it.variables.is_some());
        let is_placeholder = |text: &str| {
            (has_references && has_reference(text)) || (nodes_render && text.contains("{{"))
        };
        let (report, value) = if !is_plain || nodes_render {
            validate_with_placeholders(rules, gateways, body, &is_placeholder)
        } else {
            rules.validate(gateways, body)
        };
        (report, value.map(|value| canonical_digest(&value)))
    };
    let (mut report, digest) = match body.len() {
        LARGE_DOCUMENT_BYTES.. => {
            let body = Bytes::copy_from_slice(body);
            context.run(move || check(&body)).await?
        }
        _ => check(body),
    };
    // KrakenD accepting the document must not override an error from the embedded gateway.
    let needs_krakend_check = rules == ValidationTarget::Krakend
        || (rules == ValidationTarget::Both && !report.has_errors());
    if digest.is_some() && is_plain && needs_krakend_check {
        report = run_krakend_check(context, fleet, body, report).await?;
    }
    match digest {
        Some(digest) if !report.has_errors() => Ok((report, digest?)),
        _ => Err(PublishError::Invalid(report)),
    }
}

/// Runs KrakenD's own check on one of the fleet's nodes and merges the result into the report.
async fn run_krakend_check<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    body: &[u8],
    report: ConfigReport,
) -> Result<ConfigReport, PublishError<C::Error>> {
    let check_result = match context.check_with_krakend(fleet, body).await {
        Ok(check_result) => check_result,
        Err(reason) => return Ok(report.warn_krakend_check_skipped(&reason)),
    };
    if check_result.rejection.is_none() || body.len() < LARGE_DOCUMENT_BYTES {
        return Ok(report.merge_krakend_check(body, &check_result));
    }
    // Merging searches the large document for the text of KrakenD's error, so it runs on the blocking pool.
    let body = Bytes::copy_from_slice(body);
    context
        .run(move || report.merge_krakend_check(&body, &check_result))
        .await
}

pub fn require_fleet(state: &ClusterState, fleet: &FleetName) -> Result<(), CommandError> {
    match state.fleet(fleet) {
        Some(_) => Ok(()),
        None if state.meta().group_id.is_none() => Err(CommandError::NotBootstrapped),
        None => Err(CommandError::NoSuchFleet(fleet.clone())),
    }
}

/// Validates a document and returns its report and digest. A rejection is confirmed against the group's latest state, because
/// this manager may be lagging or may have been offline.
pub async fn validate_document<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    body: &[u8],
) -> Result<(ConfigReport, Digest), PublishError<C::Error>> {
    let rules = |state: &ClusterState| {
        require_fleet(state, fleet).map(|()| ValidationTarget::for_fleet(state, fleet))
    };
    let local_rules = context.inspect(rules).ok();
    let validated = match local_rules {
        Some(rules) => Some(Box::pin(validate_with_rules(context, fleet, rules, body)).await),
        None => None,
    };
    if let Some(Ok(validated)) = validated {
        return Ok(validated);
    }
    let latest = Box::pin(context.latest_state());
    let rules = rules(&latest.await?)?;
    match validated {
        // The rules are the same in the latest state, so the rejection stands.
        Some(rejection) if local_rules == Some(rules) => rejection,
        _ => Box::pin(validate_with_rules(context, fleet, rules, body)).await,
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, LogEntry, NodeId, NodeRegistration, TokenRecord, TokenRole};
    use uuid::Uuid;

    use super::*;

    const NODE: NodeId = NodeId(Uuid::from_u128(3));

    struct TestGroup {
        state: ClusterState,
    }

    impl TestGroup {
        fn bootstrapped(gateway: GatewayKind) -> Self {
            let mut group = Self {
                state: ClusterState::default(),
            };
            group.apply(Command::Bootstrap {
                group_id: Uuid::from_u128(1),
                first_token: TokenRecord {
                    id: Uuid::nil(),
                    name: "admin".into(),
                    role: TokenRole::Admin,
                    sha256: Digest::default(),
                    created_by: "bootstrap".into(),
                    expires_ms: None,
                },
            });
            group.apply(Command::RegisterNode(NodeRegistration {
                node_id: NODE,
                store_id: Uuid::nil(),
                fleet: FleetName::default_fleet(),
                name: "gateway".into(),
                gateway_address: String::new(),
                gossip_address: String::new(),
                gateway,
                gateway_version: String::new(),
                version: String::new(),
                lease_until_ms: u64::MAX,
            }));
            group
        }

        fn apply(&mut self, command: Command) {
            let entry = LogEntry {
                time_ms: 1_800_000_000_000,
                command,
            };
            self.state.apply(1, &entry).result.expect("applied");
        }
    }

    const PLUGIN: &[u8] = br#"{"version": 3, "endpoints": [{"endpoint": "/a", "backend": [{"host": ["http://b"], "url_pattern": "/"}]}],
        "extra_config": {"plugin/http-server": {"name": ["own"]}}}"#;

    fn declare(group: &mut TestGroup, gateway: GatewayKind) {
        group.apply(Command::DeclareFleet {
            name: FleetName::default_fleet(),
            gateway,
            by: "admin".into(),
        });
    }

    #[test]
    fn an_empty_fleet_accepts_documents_for_either_gateway_unless_one_is_declared() {
        let fleet = FleetName::default_fleet();
        let mut group = TestGroup::bootstrapped(GatewayKind::Krakend);
        assert_eq!(
            ValidationTarget::for_fleet(&group.state, &fleet),
            ValidationTarget::Krakend
        );
        group.apply(Command::LeaveNode {
            node_id: NODE,
            hold_seat: false,
        });
        assert_eq!(
            ValidationTarget::for_fleet(&group.state, &fleet),
            ValidationTarget::Either
        );
        for gateway in [GatewayKind::Embedded, GatewayKind::Krakend] {
            declare(&mut group, gateway);
            let (report, value) = ValidationTarget::for_fleet(&group.state, &fleet)
                .validate(ServingGateways::default(), PLUGIN);
            assert_eq!(value.is_some(), gateway == GatewayKind::Krakend, "{report}");
        }
        // The gateway that the nodes actually run overrides the declared one.
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        declare(&mut group, GatewayKind::Krakend);
        assert_eq!(
            ValidationTarget::for_fleet(&group.state, &fleet),
            ValidationTarget::Embedded
        );
    }

    #[test]
    fn embedded_gateway_errors_are_warnings_while_the_gateway_is_undeclared() {
        let (report, value) = ValidationTarget::Either.validate(ServingGateways::default(), PLUGIN);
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
        let (report, value) =
            ValidationTarget::Either.validate(ServingGateways::default(), b"{\"version\": 2}");
        assert!(value.is_none() && report.has_errors());
    }
}
