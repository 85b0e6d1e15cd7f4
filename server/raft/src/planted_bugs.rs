//! Bugs on purpose: what the fault tester must find, so that its silence means something. `KRAKEND_PLANTED_BUG` names the one
//! to have. Compiled with the feature `planted-bugs` only.

use std::sync::LazyLock;

use krakend_domain::{ClusterState, Command, LogEntry, NodeState, VersionPublication};

/// A bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlantedBug {
    /// A linearizable read is answered from what this manager has.
    ReadWithoutReadIndex,
    /// A leader is told that votes are still with it by managers that have voted for another since.
    VotesNotAsked,
    /// A leader that Raft's own round of heartbeats confirms asks nobody for a vote.
    HeartbeatsBelieved,
    /// Every eighth entry is applied once more.
    ApplyTwice,
    /// Idempotency keys are not looked at.
    IdempotencyForgotten,
    /// A publication replaces whatever is the newest version.
    PreconditionIgnored,
    /// A vote is given without a word on disk.
    VoteNotPersisted,
    /// An entry counts as written before it is on disk.
    AckBeforeFsync,
    /// A licence is believed to be for two nodes more.
    SeatsMiscounted,
    /// Nobody is ever down.
    DownForgotten,
}

/// Whether this manager has that bug.
pub(crate) fn is_active(bug: PlantedBug) -> bool {
    #[cfg(test)]
    if crate::simulation::is_running() {
        return SIMULATED_BUG.get() == Some(bug);
    }
    *ACTIVE_BUG == Some(bug)
}

#[cfg(test)]
thread_local! {
    /// The bug of this thread's simulation.
    pub(crate) static SIMULATED_BUG: std::cell::Cell<Option<PlantedBug>> = const { std::cell::Cell::new(None) };
}

static ACTIVE_BUG: LazyLock<Option<PlantedBug>> = LazyLock::new(|| {
    let name = std::env::var("KRAKEND_PLANTED_BUG").ok()?;
    let bug = match name.as_str() {
        "read-without-read-index" => PlantedBug::ReadWithoutReadIndex,
        "votes-not-asked" => PlantedBug::VotesNotAsked,
        "heartbeats-believed" => PlantedBug::HeartbeatsBelieved,
        "apply-twice" => PlantedBug::ApplyTwice,
        "idempotency-forgotten" => PlantedBug::IdempotencyForgotten,
        "precondition-ignored" => PlantedBug::PreconditionIgnored,
        "vote-not-persisted" => PlantedBug::VoteNotPersisted,
        "ack-before-fsync" => PlantedBug::AckBeforeFsync,
        "seats-miscounted" => PlantedBug::SeatsMiscounted,
        "down-forgotten" => PlantedBug::DownForgotten,
        _ => {
            tracing::error!("KRAKEND_PLANTED_BUG={name} is no bug that is known here");
            return None;
        }
    };
    tracing::error!("this manager has the planted bug {name}: it is for tests only");
    Some(bug)
});

/// The entry as a manager with the chosen bug understands it.
pub(crate) fn distort_entry(state: &ClusterState, mut entry: LogEntry) -> LogEntry {
    if is_active(PlantedBug::IdempotencyForgotten)
        && let Command::Idempotent { command, .. } = entry.command
    {
        entry.command = *command;
    }
    if is_active(PlantedBug::PreconditionIgnored)
        && let Some(publication) = publication(&mut entry.command)
    {
        let newest = state.newest_version(&publication.fleet);
        publication.parent = newest.map(|version| version.digest);
    }
    if is_active(PlantedBug::SeatsMiscounted)
        && let Some(Command::InstallLicense(record)) = Some(inner_command(&mut entry.command))
    {
        record.claims.max_nodes += 2;
    }
    let down = matches!(
        entry.command,
        Command::SetNodeState {
            to: NodeState::Down,
            ..
        }
    );
    if is_active(PlantedBug::DownForgotten) && down {
        entry.command = Command::Tick;
    }
    entry
}

fn inner_command(command: &mut Command) -> &mut Command {
    match command {
        Command::Idempotent { command, .. } | Command::Audited { command, .. } => {
            inner_command(command)
        }
        command => command,
    }
}

fn publication(command: &mut Command) -> Option<&mut VersionPublication> {
    match command {
        Command::Publish(publication) | Command::PublishUpload { publication, .. } => {
            Some(publication)
        }
        Command::Idempotent { command, .. } | Command::Audited { command, .. } => {
            publication(command)
        }
        _ => None,
    }
}
