//! How this manager stays reachable when addresses change: while there is no leader, or the membership has an old
//! address, it tells every address that it knows where it is.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use krakend_gossip::{MemberRole, peers_to_cache};

use super::{Control, left_out};

const STEP: Duration = Duration::from_secs(1);
/// Steps between two looks at whom gossip knows.
const REMEMBER_EVERY: u32 = 15;
const REMEMBERED_FILE: &str = "gossip-members";
const MAX_REMEMBERED: usize = 32;
/// After so many steps the leader that gossip tells of is no former one that has just come back.
const SURE: u32 = 5;
/// A leader that was not heard for so long may be elsewhere now.
const SILENT_MS: u64 = 2_000;

/// Until the manager stops.
pub async fn stay_reachable(control: Arc<Control>) -> anyhow::Result<()> {
    let file = control.settings.data_dir.join(REMEMBERED_FILE);
    let mut remembered = read(&file);
    control.gossip.join(&remembered);
    let mut steps = 0u32;
    let mut left_out_for = 0u32;
    while !control.stop.is_cancelled() {
        if control.group.group_id().is_some() && is_lost(&control) {
            control.gossip.join(&remembered);
            let addresses = addresses(&control);
            control.group.announce(&addresses).await;
        }
        match left_out(&control.group, &control.gossip, &control.group.stale()) {
            Some(reason) => {
                left_out_for += 1;
                if left_out_for == SURE {
                    tracing::warn!("{reason}");
                }
            }
            None => left_out_for = 0,
        }
        steps = steps.wrapping_add(1);
        if steps.is_multiple_of(REMEMBER_EVERY) {
            remember(&control, &file, &mut remembered);
        }
        tokio::select! {
            () = tokio::time::sleep(STEP) => {}
            () = control.stop.cancelled() => {}
        }
    }
    Ok(())
}

/// The others may not know where this manager is, or it where they are.
fn is_lost(control: &Control) -> bool {
    let status = control.group.status();
    let me = control.group.identity().manager_id;
    let moved = status
        .members
        .iter()
        .any(|it| it.id == me && it.moved.is_some());
    let view = control.group.stale();
    moved || view.leader.is_none() || view.staleness_ms > SILENT_MS
}

/// Where other managers may be: the membership, the settings, and gossip's members with the port they had.
fn addresses(control: &Control) -> Vec<String> {
    let members = control.group.status().members;
    let mut found: Vec<String> = members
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
    for seen in control.gossip.members() {
        let member = members.iter().find(|it| it.id == seen.id);
        if seen.role == MemberRole::Manager
            && let Some((_, port)) = member.and_then(|it| it.node.raft_address.rsplit_once(':'))
            && let Ok(port) = port.parse()
        {
            found.push(SocketAddr::new(seen.addr.ip(), port).to_string());
        }
    }
    found.sort();
    found.dedup();
    found
}

fn read(file: &Path) -> Vec<SocketAddr> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.parse().ok())
        .take(MAX_REMEMBERED)
        .collect()
}

/// Only a hint for the next start, so it is not worth an fsync.
fn remember(control: &Control, file: &Path, remembered: &mut Vec<SocketAddr>) {
    let me = control.group.identity().manager_id;
    let alive = peers_to_cache(me, &control.gossip.members(), MAX_REMEMBERED);
    if alive.is_empty() || alive == *remembered {
        return;
    }
    let lines: Vec<String> = alive.iter().map(ToString::to_string).collect();
    let part = file.with_extension("new");
    let written =
        std::fs::write(&part, lines.join("\n")).and_then(|()| std::fs::rename(&part, file));
    match written {
        Ok(()) => *remembered = alive,
        Err(error) => tracing::warn!("cannot save the gossip members: {error}"),
    }
}
