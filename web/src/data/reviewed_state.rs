//! Stops a confirmed action if the fleet has changed since its dialog described it.

use std::sync::Arc;

use krakend_api::{FleetPolicy, RolloutPhase, RolloutPolicy, VersionList};

use super::api::{self, RequestError};
use super::store::AsyncAction;
use crate::pure::route;

/// The parts of a fleet's state on which a dialog's warnings and plan depend.
#[derive(Clone, PartialEq)]
pub struct ReviewedState {
    fleet: String,
    newest: Option<u64>,
    has_newest_failed: bool,
    policy: Option<RolloutPolicy>,
}

impl ReviewedState {
    /// Call this before loading what the dialog shows.
    pub async fn fetch(fleet: &str) -> Result<Self, RequestError> {
        let path = format!("/v1/fleets/{}", route::encode(fleet));
        let list: VersionList = api::get(&format!("{path}/versions?limit=1")).await?;
        let policy: FleetPolicy = api::get(&format!("{path}/policy")).await?;
        let newest = list.versions.first();
        let phase = newest.and_then(|it| it.rollout_phase);
        Ok(Self {
            fleet: fleet.to_owned(),
            newest: newest.map(|it| it.number),
            has_newest_failed: matches!(
                phase,
                Some(RolloutPhase::Halted | RolloutPhase::RollingBack | RolloutPhase::RolledBack)
            ),
            policy: policy.policy,
        })
    }

    /// Runs `action` only if the state is still the same.
    pub fn guard(self, action: AsyncAction) -> AsyncAction {
        self.guard_if(action, |reviewed, current| reviewed == current)
    }

    /// Like [`Self::guard`], but leaves a newer version to the manager, whose rejection describes the conflict.
    pub fn guard_publication(self, action: AsyncAction) -> AsyncAction {
        self.guard_if(action, |reviewed, current| {
            reviewed == current || reviewed.newest != current.newest
        })
    }

    fn guard_if(self, action: AsyncAction, may_run: fn(&Self, &Self) -> bool) -> AsyncAction {
        Arc::new(move || {
            let (reviewed, action) = (self.clone(), action.clone());
            Box::pin(async move {
                if may_run(&reviewed, &Self::fetch(&reviewed.fleet).await?) {
                    return action().await;
                }
                Err(RequestError::Status {
                    status: 409,
                    detail: "Nothing was done, because the fleet's version, rollout or policy changed while this dialog was open. Cancel, and review it again".to_owned(),
                    problem: Box::default(),
                })
            })
        })
    }
}
