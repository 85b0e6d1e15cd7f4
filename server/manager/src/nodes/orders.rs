//! Converts a node's order to its wire format, and checks whether the node can follow it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use krakend_domain::{
    ClusterState, FleetName, GatewayKind, NodeAssignment, NodeCapability, NodeId, Rollout,
    RolloutChange, VersionRecord,
};
use krakend_proto::node::{self as wire, question::Question};
use krakend_redact::without_secrets;

use super::{
    NodeServiceContext, document_cache::UnpackError, rpc::call_as_leader,
    session::MAX_REFUSAL_CHARS, session_registry::ReportedNodeStatus,
};
use crate::relay::NodeRequestError;

const UPGRADE_ADVICE: &str = "its version of krakend-node cannot do this: upgrade it";

/// A node's order, together with the version record needed to send it.
#[derive(Clone, Debug)]
pub struct ResolvedOrder {
    epoch: u64,
    order: NodeAssignment,
    /// The version whose bytes the node downloads: the newest with the ordered digest. Its whitespace may differ from the ordered
    /// version's.
    source: Option<Arc<VersionRecord>>,
    is_bundle: bool,
    /// Whether the node runs KrakenD CE, and its fleet may not serve API keys or shared limits on that.
    is_on_forbidden_edition: bool,
}

impl ResolvedOrder {
    pub fn for_node(state: &ClusterState, node_id: NodeId) -> Option<Self> {
        let node = state.node(node_id)?;
        Some(Self {
            is_on_forbidden_edition: node.runs_community_edition()
                && !state.allows_community_edition(&node.fleet),
            ..Self::new(state, &node.fleet, state.order(node))
        })
    }

    pub(super) fn new(state: &ClusterState, fleet: &FleetName, order: NodeAssignment) -> Self {
        let version = state.version(fleet, order.version);
        let source = version.and_then(|it| state.version_by_digest(fleet, &it.digest));
        Self {
            epoch: state.meta().epoch,
            is_bundle: state.files_of(fleet, order.version).is_some(),
            is_on_forbidden_edition: false,
            order,
            source: source.cloned(),
        }
    }

    /// A key that changes whenever the order must be sent to the node again.
    pub fn key(&self) -> (u64, u64, Option<u64>) {
        let source = self.source.as_ref().map(|it| it.number);
        (self.epoch, self.order.generation, source)
    }

    /// Builds a refusal on behalf of a node that cannot serve the version. That node is not sent the order: it could serve a
    /// bundle without its files, or pass long namespace names to a KrakenD that ignores them.
    pub async fn refusal_if_unsupported(
        &self,
        context: &NodeServiceContext,
        session: &ReportedNodeStatus,
    ) -> Option<wire::Acknowledgement> {
        let source = self.source.as_ref()?;
        Some(wire::Acknowledgement {
            epoch: self.epoch,
            generation: self.order.generation,
            number: self.order.version,
            digest: source.digest.0.to_vec().into(),
            rendered_digest: Default::default(),
            refusal: self.unsupported_reason(context, session).await?,
        })
    }

    /// The reason why the node's release cannot serve the version, if it cannot.
    async fn unsupported_reason(
        &self,
        context: &NodeServiceContext,
        session: &ReportedNodeStatus,
    ) -> Option<String> {
        if self.is_bundle && !session.prepares {
            return Some(format!("the version is a bundle, and {UPGRADE_ADVICE}"));
        }
        let announced = session.capabilities;
        if announced.iter().all(Option::is_some) {
            return None;
        }
        // Embedded-only capabilities are skipped, because the embedded gateway itself refuses features that it lacks. A
        // node with the capability refuses KrakenD CE by itself. Protections that no KrakenD has are unknown
        // to an older node, which would serve without them on either gateway.
        let documents = &context.sessions.rollouts.documents;
        let required = documents
            .get(self.source.as_ref()?)
            .await
            .ok()?
            .required_capabilities()
            .await;
        let mut required = required.into_iter().filter(|it| {
            !it.is_embedded_only()
                || (self.is_on_forbidden_edition && it.is_ignored_by_community_edition())
                || it.is_ignored_by_krakend()
        });
        let missing = required.find(|it| !announced.contains(&Some(*it)))?;
        Some(format!(
            "the version uses {}, and {UPGRADE_ADVICE}",
            missing.description()
        ))
    }

    pub async fn to_wire(
        &self,
        context: &NodeServiceContext,
    ) -> Result<wire::Desired, UnpackError> {
        let order = &self.order;
        let mut desired = wire::Desired {
            epoch: self.epoch,
            generation: order.generation,
            restart_generation: if order.restart { order.generation } else { 0 },
            gateway_kind: match order.gateway {
                Some(GatewayKind::Krakend) => "krakend".into(),
                Some(GatewayKind::Embedded) => "embedded".into(),
                None => String::new(),
            },
            ..wire::Desired::default()
        };
        if let Some(source) = &self.source {
            let document = context.sessions.rollouts.documents.get(source).await?;
            desired.number = order.version;
            desired.digest = source.digest.0.to_vec().into();
            desired.body_sha256 = document.sha256.0.to_vec().into();
            desired.size_bytes = source.size_bytes;
        }
        Ok(desired)
    }
}

/// The features of a version that KrakenD CE ignores.
pub async fn unenforced_features(
    context: &NodeServiceContext,
    version: &VersionRecord,
) -> BTreeSet<NodeCapability> {
    let Ok(document) = context.sessions.rollouts.documents.get(version).await else {
        return BTreeSet::new();
    };
    let mut features = document.required_capabilities().await;
    features.retain(|it| it.is_ignored_by_community_edition());
    features
}

/// A transient failure to prepare a node for a rollout.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    #[error("it has no session")]
    NoSession,
    #[error(transparent)]
    Unpack(#[from] UnpackError),
    #[error(transparent)]
    Call(#[from] NodeRequestError),
    /// The node reported a problem other than a refusal.
    #[error("{0}")]
    Node(String),
}

/// Requests that a node fetch and check the rollout's version. Returns the node's refusal, if any. An error is transient and can be
/// retried.
pub async fn prepare(
    context: &NodeServiceContext,
    rollout: &Rollout,
    node_id: NodeId,
) -> Result<Option<String>, PrepareError> {
    let session = context
        .sessions
        .info(node_id)
        .ok_or(PrepareError::NoSession)?;
    if !session.prepares {
        let is_bundle =
            |state: &ClusterState| state.files_of(&rollout.fleet, rollout.version).is_some();
        let is_unsupported =
            rollout.change != RolloutChange::Version || context.group.inspect(is_bundle);
        return Ok(is_unsupported.then(|| UPGRADE_ADVICE.into()));
    }
    let order = NodeAssignment {
        version: rollout.version,
        gateway: match rollout.change {
            RolloutChange::Gateway(kind) => Some(kind),
            _ => None,
        },
        ..NodeAssignment::default()
    };
    let resolved =
        (context.group).inspect(|state| ResolvedOrder::new(state, &rollout.fleet, order));
    if let Some(reason) = resolved.unsupported_reason(context, &session).await {
        return Ok(Some(reason));
    }
    let order = Some(resolved.to_wire(context).await?);
    let timeout = Duration::from_millis(rollout.rules.node_deadline_ms);
    let response = call_as_leader(
        context,
        node_id,
        Question::Prepare(wire::Prepare { order }),
        timeout,
    )
    .await?;
    if !response.problem.is_empty() {
        return Err(PrepareError::Node(response.problem));
    }
    let refusal = without_secrets(&response.refusal);
    Ok((!refusal.is_empty()).then(|| refusal.chars().take(MAX_REFUSAL_CHARS).collect()))
}
