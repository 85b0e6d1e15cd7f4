//! Simulated nodes that report a fleet's traffic to a running group.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, anyhow};
use krakend_proto::join::JoinToken;
use tokio::task::JoinSet;

use super::create_join_token;
pub use super::simulated_node::{SampleBacklog, SampleSource};
use super::simulated_node::{SimulatedNode, enrol};
use crate::managers::ManagerGroup;
use crate::system_under_test::SystemUnderTest;
use crate::traffic::FLEET_NODES;

/// The nodes of one fleet. They stop on drop.
pub struct ReportingFleet {
    _tasks: JoinSet<()>,
    backlog: Arc<AtomicU64>,
}

impl ReportingFleet {
    /// Enrols the nodes. Each uploads `backlog`, and then a sample every ten seconds.
    pub async fn start(
        managers: &ManagerGroup,
        fleet: &str,
        samples: &SampleSource,
        backlog: SampleBacklog,
    ) -> Result<Self> {
        let _ = krakend_connect::crypto_provider().install_default();
        let token = create_join_token(managers, fleet, FLEET_NODES).await?;
        let token = JoinToken::parse(&token).map_err(|error| anyhow!("the token: {error}"))?;
        let leader = managers.leader().await?;
        let address = managers.node_addresses()[leader].to_string();
        let total_backlog = Arc::new(AtomicU64::new(backlog.samples * FLEET_NODES as u64));
        let mut tasks = JoinSet::new();
        for number in 0..FLEET_NODES {
            let node = SimulatedNode {
                number,
                identity: Arc::new(enrol(&token, &address).await?),
                managers: managers.node_addresses().into(),
                leader,
                samples: samples.clone(),
                backlog,
                total_backlog: total_backlog.clone(),
                observer: Arc::default(),
                is_aligned: false,
                generation: 0,
            };
            tasks.spawn(node.run(None));
        }
        Ok(Self {
            _tasks: tasks,
            backlog: total_backlog,
        })
    }

    /// Returns how many samples of the backlog the managers have not acknowledged yet.
    pub fn backlog(&self) -> u64 {
        self.backlog.load(Ordering::Relaxed)
    }
}
