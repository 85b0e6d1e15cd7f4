//! Stores the usage of API keys, and decides which fleets may go on serving keys or shared limits on KrakenD CE.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{AccessChange, ClusterState, Command, FleetName, GatewayKind};
use krakend_raft::ProposeError;
use tokio::sync::RwLockWriteGuard;

use crate::{
    clock,
    nodes::{NodeServiceContext, access_command, expire_confirmations, has_unenforced_features},
    propose::{PROPOSE_TIMEOUT, propose},
};

const INTERVAL: Duration = Duration::from_secs(2);
/// How long a stopping manager tries to write the usage that it has acknowledged.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until the manager stops.
pub async fn maintain_access(context: Arc<NodeServiceContext>) -> anyhow::Result<()> {
    let mut needing = BTreeMap::new();
    loop {
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = context.stop.cancelled() => return Ok(()),
        }
        let view = context.group.stale();
        expire_confirmations(&context, &view.state, clock::group_time_ms(&view.state));
        let mut commands = Vec::new();
        if context.group.leadership().borrow().is_me {
            commands = plan_edition_rules(&context, &view.state, &mut needing).await;
        }
        let term = view.term;
        drop(view);
        for command in commands {
            let deadline = Instant::now() + PROPOSE_TIMEOUT;
            if let Err(error) = context
                .group
                .propose_as_leader(term, command, deadline)
                .await
            {
                tracing::debug!("cannot end a fleet's permission for KrakenD CE: {error}");
                break;
            }
        }
        write_next_usage(&context).await;
    }
}

/// Writes the usage that nodes have deleted from their spools, before the manager stops. No further
/// usage is accepted while the returned guard lives.
pub async fn write_final_usage(context: &NodeServiceContext) -> Option<RwLockWriteGuard<'_, ()>> {
    let writing = async {
        let intake = context.sessions.access.usage_intake.write().await;
        while write_next_usage(context).await {}
        intake
    };
    tokio::time::timeout(FINAL_WRITE_TIMEOUT, writing)
        .await
        .ok()
}

/// Writes one batch of each fleet, and returns whether that made progress. A former leader forwards
/// what it has collected.
async fn write_next_usage(context: &NodeServiceContext) -> bool {
    let reports = &context.sessions.access;
    let mut unwritten = reports.unwritten_usage.lock().await;
    if unwritten.is_empty() {
        let state = context.group.stale().state;
        unwritten.extend(reports.take_usage(&state, clock::group_time_ms(&state)));
    }
    let before = unwritten.len();
    write_usage(&mut unwritten, |command| propose(&context.group, command)).await;
    unwritten.len() < before
}

/// Leaves in `unwritten` what can be tried again without being counted twice.
async fn write_usage<C: Clone, T, F>(unwritten: &mut VecDeque<C>, propose: impl Fn(C) -> F)
where
    F: Future<Output = Result<T, ProposeError>>,
{
    use ProposeError::{ClockOff, NoLeader, NotBegun, ReadOnly};
    while let Some(command) = unwritten.pop_front() {
        match propose(command.clone()).await {
            Ok(_) => {}
            Err(NoLeader | NotBegun | ClockOff { .. } | ReadOnly { .. }) => {
                unwritten.push_front(command);
                return;
            }
            Err(error) => tracing::debug!("cannot record the usage of API keys: {error}"),
        }
    }
}

/// Ends the permission of each fleet that no longer needs it. `needing` has the generation of each fleet's serving version that was
/// found to have features which KrakenD CE ignores.
async fn plan_edition_rules(
    context: &NodeServiceContext,
    state: &ClusterState,
    needing: &mut BTreeMap<FleetName, u64>,
) -> Vec<Command> {
    let mut commands = Vec::new();
    let fleets = state.fleets().map(|it| &it.name);
    for fleet in fleets.filter(|it| state.access_list(it).meta().allows_community_edition) {
        let serving = state.version(fleet, state.serving_version(fleet));
        if let Some(serving) = serving.filter(|it| needing.get(fleet) != Some(&it.generation)) {
            needing.remove(fleet);
            if has_unenforced_features(context, serving).await {
                needing.insert(fleet.clone(), serving.generation);
            }
        }
        let engines = state.nodes_of(fleet).filter(|it| it.applied.is_some());
        let is_embedded = engines.map(|it| it.gateway == GatewayKind::Embedded).min() == Some(true);
        // Without a version, the nodes serve their own files.
        let serves_files = serving.is_none() && state.nodes_of(fleet).next().is_some();
        if is_embedded || !(serves_files || needing.contains_key(fleet)) {
            commands.push(access_command(
                fleet,
                AccessChange::ForbidCommunityEdition,
                String::new(),
            ));
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn usage_outlasts_a_busy_group_and_is_never_proposed_after_it_may_have_been_written() {
        let outcomes = RefCell::new(VecDeque::from([
            Err(ProposeError::Indeterminate {
                reason: "timed out".into(),
            }),
            Err(ProposeError::NotBegun),
            Err(ProposeError::NoLeader),
            Ok(()),
            Ok(()),
        ]));
        let proposed = RefCell::new(Vec::new());
        let propose = |command| {
            proposed.borrow_mut().push(command);
            ready(outcomes.borrow_mut().pop_front().expect("an outcome"))
        };
        let mut unwritten = VecDeque::from(["first", "second", "third"]);
        for remaining in [2, 2, 0] {
            write_usage(&mut unwritten, propose).await;
            assert_eq!(unwritten.len(), remaining);
        }
        assert_eq!(
            proposed.into_inner(),
            ["first", "second", "second", "second", "third"]
        );
    }
}
