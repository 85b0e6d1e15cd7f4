//! Checks that the group recovers after the faults, and reads its final state.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::robustness::checker::{CheckResult, ListedToken, ReceivedEvents, VersionChains};
use crate::robustness::workload::{self, EventStreamReader, WorkloadClient};
use crate::wait;

/// After the last fault is healed the group must serve within this time.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const READER_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of the final reads if recovery has already failed. It is short, to avoid a second long wait.
const UNRECOVERED_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The versions, tokens and events collected after the faults.
#[derive(Debug, Default)]
pub struct FinalState {
    pub chains: Vec<VersionChains>,
    pub tokens: Vec<Vec<ListedToken>>,
    pub streams: Vec<ReceivedEvents>,
    /// The log index after which the event readers started, and the index that they must reach.
    pub watched_range: (u64, u64),
}

/// Checks that, after healing, every manager serves a read and the group accepts a write. The clients keep running until then.
pub async fn check_recovery(
    client: &WorkloadClient,
    stop: CancellationToken,
    tasks: JoinSet<()>,
) -> CheckResult {
    let start = Instant::now();
    let recovery = async {
        workload::read_from_all_managers(client, RECOVERY_TIMEOUT).await?;
        workload::barrier_write(client, RECOVERY_TIMEOUT).await
    };
    let recovered = recovery.await;
    stop.cancel();
    tasks.join_all().await;
    match recovered {
        Ok(_) => CheckResult::pass("recovery", format!("{} ms", start.elapsed().as_millis())),
        Err(error) => CheckResult::fail("recovery", format!("{error:#}"), Vec::new()),
    }
}

/// Reads all versions and tokens from every manager, and collects the readers' events.
pub async fn read_final_state(
    client: &WorkloadClient,
    readers: &[EventStreamReader],
    from: u64,
    recovered: bool,
) -> (FinalState, CheckResult) {
    let timeout = if recovered {
        RECOVERY_TIMEOUT
    } else {
        UNRECOVERED_READ_TIMEOUT
    };
    let mut state = FinalState::default();
    let all = read_all(client, readers, from, timeout, &mut state).await;
    state.streams = readers.iter().map(EventStreamReader::received).collect();
    let result = match all {
        Ok(()) => CheckResult::pass("final-reads", format!("{} managers", state.chains.len())),
        Err(error) => CheckResult::fail("final-reads", format!("{error:#}"), Vec::new()),
    };
    (state, result)
}

async fn read_all(
    client: &WorkloadClient,
    readers: &[EventStreamReader],
    from: u64,
    timeout: Duration,
    state: &mut FinalState,
) -> Result<()> {
    let until = workload::barrier_write(client, timeout).await?;
    state.watched_range = (from, until);
    workload::read_from_all_managers(client, timeout).await?;
    for manager in client.context.members() {
        state
            .chains
            .push(workload::list_versions(client, manager).await?);
        state.tokens.push(workload::tokens(client, manager).await?);
    }
    // A timeout is ignored here, because the checker reports readers that are behind.
    let _ = wait::until(
        "every reader has the last event",
        READER_CATCH_UP_TIMEOUT,
        async || {
            let behind = readers
                .iter()
                .filter(|reader| reader.last_index() < until)
                .count();
            Ok(wait::PollResult::ready_if(
                behind == 0,
                format!("{behind} do not"),
            ))
        },
    )
    .await;
    Ok(())
}
