//! How this manager stays reachable when addresses change: while there is no leader, or the membership has an old
//! address, it tells every address that it knows where it is.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use krakend_gossip::{MemberRole, peers_to_cache};

use super::{ControlLoopContext, left_out_reason};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Steps between two looks at whom gossip knows.
const SAVE_INTERVAL_STEPS: u32 = 15;
const MEMBERS_FILE: &str = "gossip-members";
const MAX_SAVED_MEMBERS: usize = 32;
/// After so many steps the leader that gossip tells of is no former one that has just come back.
const LEFT_OUT_WARNING_STEPS: u32 = 5;
/// A leader that was not heard for so long may be elsewhere now.
const LEADER_SILENCE_MS: u64 = 2_000;

/// Until the manager stops.
pub async fn stay_reachable(control: Arc<ControlLoopContext>) -> anyhow::Result<()> {
    let file = control.settings.data_dir.join(MEMBERS_FILE);
    let mut saved = load_members(&file);
    control.gossip.join(&saved);
    let mut steps = 0u32;
    let mut left_out_steps = 0u32;
    while !control.stop.is_cancelled() {
        if control.group.group_id().is_some() && should_announce(&control) {
            control.gossip.join(&saved);
            let addresses = candidate_addresses(&control);
            control.group.announce(&addresses).await;
        }
        match left_out_reason(&control.group, &control.gossip, &control.group.stale()) {
            Some(reason) => {
                left_out_steps += 1;
                if left_out_steps == LEFT_OUT_WARNING_STEPS {
                    tracing::warn!("{reason}");
                }
            }
            None => left_out_steps = 0,
        }
        steps = steps.wrapping_add(1);
        if steps.is_multiple_of(SAVE_INTERVAL_STEPS) {
            save_members(&control, &file, &mut saved);
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = control.stop.cancelled() => {}
        }
    }
    Ok(())
}

/// The others may not know where this manager is, or it where they are.
fn should_announce(control: &ControlLoopContext) -> bool {
    let status = control.group.status();
    let me = control.group.identity().manager_id;
    let moved = status
        .members
        .iter()
        .any(|it| it.id == me && it.moved.is_some());
    let view = control.group.stale();
    moved || view.leader.is_none() || view.staleness_ms > LEADER_SILENCE_MS
}

/// Where other managers may be: the membership, the settings, and gossip's members with the port they had.
fn candidate_addresses(control: &ControlLoopContext) -> Vec<String> {
    let members = control.group.status().members;
    let mut candidates: Vec<String> = members
        .iter()
        .map(|it| it.node.raft_address.clone())
        .chain(
            members
                .iter()
                .filter_map(|it| it.moved.as_ref())
                .map(|it| it.raft_address.clone()),
        )
        .chain(control.settings.peers.iter().cloned())
        .collect();
    for gossip_member in control.gossip.members() {
        let member = members.iter().find(|it| it.id == gossip_member.id);
        if gossip_member.role == MemberRole::Manager
            && let Some((_, port)) = member.and_then(|it| it.node.raft_address.rsplit_once(':'))
            && let Ok(port) = port.parse()
        {
            candidates.push(SocketAddr::new(gossip_member.addr.ip(), port).to_string());
        }
    }
    candidates.sort();
    candidates.dedup();
    candidates
}

fn load_members(file: &Path) -> Vec<SocketAddr> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.parse().ok())
        .take(MAX_SAVED_MEMBERS)
        .collect()
}

/// Only a hint for the next start, so it is not worth an fsync.
fn save_members(control: &ControlLoopContext, file: &Path, saved: &mut Vec<SocketAddr>) {
    let me = control.group.identity().manager_id;
    let alive = peers_to_cache(me, &control.gossip.members(), MAX_SAVED_MEMBERS);
    if alive.is_empty() || alive == *saved {
        return;
    }
    let lines: Vec<String> = alive.iter().map(ToString::to_string).collect();
    let temp_file = file.with_extension("new");
    let written = std::fs::write(&temp_file, lines.join("\n"))
        .and_then(|()| std::fs::rename(&temp_file, file));
    match written {
        Ok(()) => *saved = alive,
        Err(error) => tracing::warn!("cannot save the gossip members: {error}"),
    }
}
