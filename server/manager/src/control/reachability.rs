//! Keeps this manager reachable when addresses change. While there is no leader, or the membership lists an outdated address for
//! it, it announces its address to every peer that it knows.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use krakend_gossip::{MemberRole, peers_to_cache};

use super::{ControlLoopContext, left_out_reason};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Number of loop iterations between two saves of the gossip members.
const SAVE_INTERVAL_STEPS: u32 = 15;
const MEMBERS_FILE: &str = "gossip-members";
const MAX_SAVED_MEMBERS: usize = 32;
/// Number of iterations before warning that this manager is left out. By then the leader named in gossip cannot be a former
/// leader that has just returned.
const LEFT_OUT_WARNING_STEPS: u32 = 5;
/// A leader that has been silent for this long may have changed its address.
const LEADER_SILENCE_MS: u64 = 2_000;

/// Announces this manager's address when needed and saves the gossip members, until shutdown.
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

/// Whether this manager and its peers may have outdated addresses for each other.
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

/// Possible Raft addresses of the other managers: from the membership, from the settings, and their gossip IPs combined with
/// their last known Raft port.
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

/// Saves the live gossip members. They are only a hint for the next start, so there is no fsync.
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
