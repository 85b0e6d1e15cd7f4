//! The leader works through the fleets' queues of changes: it composes and admits each batch, and ends one that has
//! stalled. It keeps no state, so the next leader goes on where this one stopped.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use krakend_domain::{
    ClusterState, Command, FleetName, Millis, Precondition, Submitter, WatchTopic,
};
use krakend_gateway::KrakendCheckResult;
use krakend_raft::ProposeError;
use uuid::Uuid;

use crate::{
    clock,
    memory::GENERAL_QUEUE,
    nodes::{self, NodeServiceContext},
    propose::{CommittedWrite, PROPOSE_TIMEOUT, propose, upload_chunks},
    publishing::{AdmissionContext, FleetComposer, PublishContext, PublishError, advance_queue},
};

/// Deadlines and nodes that return change no fleet, so they are polled for.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Runs until the manager stops.
pub async fn drive_change_queues(context: Arc<NodeServiceContext>) -> anyhow::Result<()> {
    let me = context.group.identity().manager_id;
    let mut fleets = context.watch.receiver(WatchTopic::Fleets);
    loop {
        let view = context.group.stale();
        let is_leader = view.leader == Some(me);
        let mut has_failed = false;
        for fleet in view.state.fleets().filter(|_| is_leader) {
            let now = clock::group_time_ms(&view.state);
            let Some(step) = view.state.next_queue_step(&fleet.name, now) else {
                continue;
            };
            let composer = FleetComposer::new(&view.state, &fleet.name);
            if let Err(error) = advance_queue(&LeaderContext(&context), &composer, step).await {
                tracing::info!("the queue of fleet {} waits: {error:#}", fleet.name);
                has_failed = true;
            }
        }
        drop(view);
        tokio::select! {
            () = tokio::time::sleep(if has_failed { RETRY_DELAY } else { POLL_INTERVAL }) => {}
            Ok(()) = fleets.changed(), if is_leader && !has_failed => {}
            () = context.stop.cancelled() => return Ok(()),
        }
    }
}

/// Publishes in the leader's own name.
struct LeaderContext<'a>(&'a NodeServiceContext);

type LeaderError = PublishError<anyhow::Error>;

fn context_error(error: impl Into<anyhow::Error>) -> LeaderError {
    PublishError::Context(error.into())
}

impl AdmissionContext for LeaderContext<'_> {
    type Error = anyhow::Error;

    fn inspect<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T {
        self.0.group.inspect(read)
    }

    async fn latest_state(&self) -> Result<ClusterState, LeaderError> {
        let view = self.0.group.linearizable(Instant::now() + PROPOSE_TIMEOUT);
        Ok(view.await.map_err(context_error)?.state)
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, LeaderError> {
        GENERAL_QUEUE.run(job).await.map_err(context_error)
    }

    async fn check_with_krakend(
        &self,
        fleet: &FleetName,
        document: &[u8],
    ) -> Result<KrakendCheckResult, String> {
        nodes::check_with_krakend(self.0, fleet, document).await
    }

    fn has_room_for(&self, document: &[u8]) -> bool {
        self.0.has_room_for(document)
    }

    fn now_ms(&self) -> Millis {
        clock::now_ms()
    }

    fn submitter(&self, _: &ClusterState, _: &FleetName) -> Submitter {
        Submitter::default()
    }
}

impl PublishContext for LeaderContext<'_> {
    type Write = CommittedWrite;

    async fn previous_result(&self) -> Result<Option<CommittedWrite>, LeaderError> {
        Ok(None)
    }

    async fn upload(&self, body: Bytes) -> Result<Uuid, LeaderError> {
        let upload = Uuid::new_v4();
        for chunk in upload_chunks(upload, body) {
            self.propose(None, chunk).await?;
        }
        Ok(upload)
    }

    fn discard_upload(&self, upload: Option<Uuid>) {
        let Some(upload) = upload else { return };
        let group = self.0.group.clone();
        // If this fails, the chunks expire later.
        tokio::spawn(async move { propose(&group, Command::DropUpload { upload }).await });
    }

    async fn propose(
        &self,
        precondition: Option<Precondition>,
        command: Command,
    ) -> Result<CommittedWrite, LeaderError> {
        let command = match precondition {
            Some(precondition) => precondition.wrap(command),
            None => command,
        };
        match propose(&self.0.group, command).await {
            Ok(proposed) => Ok(CommittedWrite {
                index: proposed.index,
                output: proposed.applied,
                replayed: false,
            }),
            Err(ProposeError::Rejected { rejected, .. }) => Err(rejected.into()),
            Err(error) => Err(context_error(error)),
        }
    }
}
