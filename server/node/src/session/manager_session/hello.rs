//! Builds the first message of a session, in which the node describes itself.

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use krakend_bundle::TemplateLayout;
use krakend_domain::NodeCapability;
use krakend_proto::node as wire;
use uuid::Uuid;

use super::ManagerSession;
use crate::applier::acknowledgement;
use crate::runtime::ActiveEngine;
use crate::session::gossip::Membership;

/// Distinguishes this process from one with the same store on a cloned machine.
static RUN_ID: LazyLock<Uuid> = LazyLock::new(Uuid::new_v4);

impl ManagerSession<'_> {
    pub(super) fn hello(&self) -> wire::Hello {
        let node = self.node;
        let mut gateway = node.runtime.local_addr();
        if gateway.ip().is_unspecified() {
            gateway.set_ip(self.connection.local_ip);
        }
        let (kind, version) = match node.runtime.kind() {
            ActiveEngine::Krakend { version } => ("krakend", version),
            ActiveEngine::Embedded => ("embedded", krakend_gateway::GATEWAY_VERSION.to_owned()),
        };
        let mut metrics = node.settings.api_listen;
        if metrics.ip().is_unspecified() {
            metrics.set_ip(self.connection.local_ip);
        }
        let mut overrides = node.runtime.overrides().redacted();
        overrides.extend(TemplateLayout::is_enabled().then(|| ("FC_ENABLE".into(), "1".into())));
        let group = self.enrollment.group.clone();
        wire::Hello {
            lease_epoch: group.as_ref().map_or(0, |it| it.epoch),
            lease_group_id: group.map(|it| it.id).unwrap_or_default(),
            metrics_address: metrics.to_string(),
            store_id: node.store_id.as_bytes().to_vec().into(),
            name: node.settings.name.clone(),
            gateway_address: gateway.to_string(),
            gossip_address: self.gossip_address(),
            gateway_kind: kind.into(),
            gateway_version: version,
            version: env!("CARGO_PKG_VERSION").into(),
            applied: node.applier.applied().as_ref().map(acknowledgement),
            ready: node.runtime.is_ready(),
            sent_ms: node.lease.boot_ms(),
            run_id: RUN_ID.as_bytes().to_vec().into(),
            said_goodbye: node.sent_goodbye.load(Ordering::Relaxed),
            checks_documents: true,
            labels: node.settings.labels.clone().into_iter().collect(),
            prepares: true,
            ephemeral: node.settings.ephemeral,
            takes_serving: true,
            capabilities: NodeCapability::announced().collect(),
            overrides: overrides.into_iter().collect(),
            access: Some(node.access.cursor()),
            limiter_port: node.limiter.port().into(),
            limiter_status: node.limiter.status().into(),
        }
    }

    /// A node that does not gossip reports port 0, with the IP address at which its fleet reaches its rate limiter.
    fn gossip_address(&self) -> String {
        let settings = &self.node.settings;
        if settings.gossip {
            let membership = self.membership.and_then(Membership::gossip);
            return membership
                .map(|membership| membership.advertise().to_string())
                .unwrap_or_default();
        }
        let mut ip = settings
            .limits_listen
            .unwrap_or(settings.gossip_listen)
            .ip();
        if ip.is_unspecified() {
            ip = self.connection.local_ip;
        }
        SocketAddr::new(ip, 0).to_string()
    }
}
