//! Converts a node's order to its wire format, and checks whether the node can follow it.

use std::{sync::Arc, time::Duration};

use krakend_domain::{
    ClusterState, FleetName, GatewayKind, NodeAssignment, NodeCapability, NodeId, Rollout,
    RolloutChange, VersionRecord,
};
use krakend_proto::node::{self as wire, question::Question};
use krakend_redact::without_secrets;

use super::{
    NodeServiceContext, document_cache::UnpackError, rpc::call_as_leader,
    session::MAX_REFUSAL_CHARS,
};
use crate::publishing::unenforced_on_community_edition;
use crate::relay::NodeRequestError;

/// A node's order, together with the version record needed to send it.
#[derive(Clone, Debug)]
pub struct ResolvedOrder {
    epoch: u64,
    order: NodeAssignment,
    /// The version whose bytes the node downloads: the newest with the ordered digest. Its whitespace may differ from the ordered
    /// version's.
    source: Option<Arc<VersionRecord>>,
    missing_capabilities: Vec<NodeCapability>,
}

impl ResolvedOrder {
    pub fn for_node(state: &ClusterState, node_id: NodeId) -> Option<Self> {
        let node = state.node(node_id)?;
        Some(Self {
            missing_capabilities: state.missing_capabilities(node_id),
            ..Self::new(state, &node.fleet, state.order(node))
        })
    }

    pub(super) fn new(state: &ClusterState, fleet: &FleetName, order: NodeAssignment) -> Self {
        let version = state.version(fleet, order.version);
        let source = version.and_then(|it| state.version_by_digest(fleet, &it.digest));
        Self {
            epoch: state.meta().epoch,
            missing_capabilities: Vec::new(),
            order,
            source: source.cloned(),
        }
    }

    /// A key that changes whenever the order must be sent to the node again.
    pub fn key(&self) -> (u64, u64, Option<u64>) {
        let source = self.source.as_ref().map(|it| it.number);
        (self.epoch, self.order.generation, source)
    }

    /// Builds a refusal on behalf of a node that cannot serve the version. That node is not sent the order: it could serve it
    /// without a protection.
    pub async fn refusal_if_unsupported(
        &self,
        context: &NodeServiceContext,
    ) -> Option<wire::Acknowledgement> {
        let source = self.source.as_ref()?;
        Some(wire::Acknowledgement {
            epoch: self.epoch,
            generation: self.order.generation,
            number: self.order.version,
            digest: source.digest.0.to_vec().into(),
            rendered_digest: Default::default(),
            refusal: self.unsupported_reason(context).await?,
        })
    }

    /// The reason why the node's release cannot serve the version, if it cannot.
    async fn unsupported_reason(&self, context: &NodeServiceContext) -> Option<String> {
        if self.missing_capabilities.is_empty() {
            return None;
        }
        let documents = &context.sessions.rollouts.documents;
        let document = documents.get(self.source.as_ref()?).await.ok()?;
        let mut required = document.required_capabilities().await.into_iter();
        let missing = required.find(|capability| self.missing_capabilities.contains(capability))?;
        Some(format!(
            "the version uses {}, which its krakend-node does not have: upgrade it",
            missing.namespace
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

/// Whether a version may have features that KrakenD CE ignores.
pub async fn has_unenforced_features(
    context: &NodeServiceContext,
    version: &VersionRecord,
) -> bool {
    let Ok(document) = context.sessions.rollouts.documents.get(version).await else {
        return false;
    };
    let find = move || unenforced_on_community_edition(&document.body).len();
    tokio::task::spawn_blocking(find).await.ok() != Some(0)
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
    if context.sessions.info(node_id).is_none() {
        return Err(PrepareError::NoSession);
    }
    let order = NodeAssignment {
        version: rollout.version,
        gateway: match rollout.change {
            RolloutChange::Gateway(kind) => Some(kind),
            _ => None,
        },
        ..NodeAssignment::default()
    };
    let resolved = context.group.inspect(|state| ResolvedOrder {
        missing_capabilities: state.missing_capabilities(node_id),
        ..ResolvedOrder::new(state, &rollout.fleet, order)
    });
    if let Some(reason) = resolved.unsupported_reason(context).await {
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
