//! Deliberate bugs that the fault tester must find, to show that a passing run is meaningful. `KRAKEND_PLANTED_BUG` selects one.
//! Compiled only in tests and with the `planted-bugs` feature.

use std::sync::LazyLock;

use krakend_domain::{ClusterState, Command, LogEntry, NodeState, VersionPublication};

/// A deliberate bug that a test can enable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlantedBug {
    /// Linearizable reads are served from the local state, without a read index.
    ReadWithoutReadIndex,
    /// Voters confirm a leader even after they have voted for another candidate.
    ConfirmIgnoresVote,
    /// Every eighth entry is applied twice.
    ApplyTwice,
    /// Idempotency keys are ignored.
    IdempotencyForgotten,
    /// A publication's parent is not checked, so it always replaces the newest version.
    PreconditionIgnored,
    /// A vote is granted without being persisted.
    VoteNotPersisted,
    /// An entry is acknowledged before it is fsynced.
    AckBeforeFsync,
    /// A licence allows two more nodes than it should.
    SeatsMiscounted,
    /// Nodes are never marked as down.
    DownForgotten,
}

/// Whether `bug` is enabled on this manager.
pub(crate) fn is_active(bug: PlantedBug) -> bool {
    #[cfg(test)]
    if crate::simulation::is_running() {
        return SIMULATED_BUG.get() == Some(bug);
    }
    *ACTIVE_BUG == Some(bug)
}

#[cfg(test)]
thread_local! {
    /// The bug that is enabled in this thread's simulation.
    pub(crate) static SIMULATED_BUG: std::cell::Cell<Option<PlantedBug>> = const { std::cell::Cell::new(None) };
}

static ACTIVE_BUG: LazyLock<Option<PlantedBug>> = LazyLock::new(|| {
    let name = std::env::var("KRAKEND_PLANTED_BUG").ok()?;
    let bug = match name.as_str() {
        "read-without-read-index" => PlantedBug::ReadWithoutReadIndex,
        "votes-not-asked" => PlantedBug::ConfirmIgnoresVote,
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

/// Rewrites an entry before it is applied, to produce the effect of the enabled bug.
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
