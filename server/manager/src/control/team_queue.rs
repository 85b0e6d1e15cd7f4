//! The leader works through the teams' queues: it composes and admits each batch, and ends one that has
//! stalled. It keeps no state, so the next leader goes on where this one stopped.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use bytes::Bytes;
use krakend_domain::{
    Command, ComposedVersion, FleetName, QueueStep, TeamCommand, TeamPublication, UploadChunk,
    VersionPublication, WatchTopic,
};
use krakend_raft::{GroupHandle, ReadError, StateView};
use uuid::Uuid;

use crate::{
    clock, document,
    memory::GENERAL_QUEUE,
    nodes::NodeServiceContext,
    propose::{PROPOSE_TIMEOUT, Precondition, propose, upload_chunks},
    publishing::{
        AdmissionContext, ComposeError, FleetComposer, PublishError, admit, check_size,
        pending_endpoints,
    },
};

/// Deadlines and nodes that return change no fleet, so they are polled for.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_AUTHOR_CHARS: usize = 100;
const MAX_MESSAGE_CHARS: usize = 500;

/// Runs until the manager stops.
pub async fn drive_team_queues(context: Arc<NodeServiceContext>) -> anyhow::Result<()> {
    let me = context.group.identity().manager_id;
    let mut fleets = context.watch.receiver(WatchTopic::Fleets);
    loop {
        let view = context.group.stale();
        let is_leader = view.leader == Some(me);
        let mut has_failed = false;
        let shared = view
            .state
            .fleets()
            .filter(|fleet| is_leader && view.state.has_teams(&fleet.name));
        for fleet in shared {
            let now = clock::group_time_ms(&view.state);
            let Some(step) = view.state.next_queue_step(&fleet.name, now) else {
                continue;
            };
            let runner = QueueRunner {
                context: &context,
                composer: FleetComposer::new(&view.state, &fleet.name),
            };
            if let Err(error) = runner.run(step).await {
                tracing::info!("the teams' queue of fleet {} waits: {error:#}", fleet.name);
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

struct QueueRunner<'a> {
    context: &'a NodeServiceContext,
    composer: FleetComposer,
}

enum ComposedBatch {
    Document(Bytes),
    /// The grant has become narrower since this publication was submitted.
    OutsideGrant {
        id: u64,
        reason: String,
    },
}

struct VersionCredit {
    author: String,
    message: String,
}

impl VersionCredit {
    fn of_batch(members: &[Arc<TeamPublication>]) -> Self {
        let teams = Vec::from_iter(members.iter().map(|member| member.team.as_str())).join(", ");
        let noun = if members.len() == 1 { "team" } else { "teams" };
        let messages = members.iter().map(|member| match member.message.as_str() {
            "" => format!("{} by {}", member.team, member.author),
            message => format!("{} by {}: {message}", member.team, member.author),
        });
        Self {
            author: shorten(&format!("{noun} {teams}"), MAX_AUTHOR_CHARS),
            message: shorten(&Vec::from_iter(messages).join("; "), MAX_MESSAGE_CHARS),
        }
    }
}

impl QueueRunner<'_> {
    async fn run(&self, step: QueueStep) -> anyhow::Result<()> {
        let command = match step {
            QueueStep::Expire { rollout } => TeamCommand::ExpireBatch { rollout },
            QueueStep::Compose(members) => self.batch_command(members).await?,
            QueueStep::Resume { version } => self.resume_command(version).await?,
        };
        let upload = match &command {
            TeamCommand::StartBatch { version, .. } | TeamCommand::Resume(version) => {
                version.upload
            }
            _ => None,
        };
        let FleetComposer { state, fleet } = &self.composer;
        let command = Precondition::same_composition(state, fleet).wrap(command.in_fleet(fleet));
        let proposed = propose(&self.context.group, command).await;
        if let (Err(_), Some(upload)) = (&proposed, upload) {
            propose(&self.context.group, Command::DropUpload { upload }).await?;
        }
        proposed?;
        Ok(())
    }

    async fn batch_command(
        &self,
        members: Vec<Arc<TeamPublication>>,
    ) -> anyhow::Result<TeamCommand> {
        let ids = members.iter().map(|member| member.id).collect();
        let composer = self.composer.clone();
        let parts = members.clone();
        let document = match GENERAL_QUEUE
            .run(move || compose(&composer, &parts))
            .await?
        {
            Ok(ComposedBatch::Document(document)) => document,
            Ok(ComposedBatch::OutsideGrant { id, reason }) => {
                return Ok(TeamCommand::RejectBatch {
                    ids: vec![id],
                    reason,
                });
            }
            Err(error) => {
                let reason = error.to_string();
                return Ok(TeamCommand::RejectBatch { ids, reason });
            }
        };
        let admitted = async {
            check_size(self, &document)?;
            admit(self, &self.composer.fleet, &document, false).await
        };
        let reason = match admitted.await {
            Ok((_, digest)) => {
                let credit = VersionCredit::of_batch(&members);
                let version = self.version(credit, &document, digest).await?;
                return Ok(TeamCommand::StartBatch { ids, version });
            }
            // Positions in the composed document would mean nothing to a team.
            Err(PublishError::Invalid(report)) => {
                Vec::from_iter(report.errors().map(|finding| finding.message.as_str())).join("; ")
            }
            Err(PublishError::Admission(error)) => error.to_string(),
            Err(transient) => return Err(transient.into()),
        };
        Ok(TeamCommand::RejectBatch { ids, reason })
    }

    /// Both parts have been admitted before. If they conflict, the nodes refuse the version, which
    /// tells the platform as any failed rollout does.
    async fn resume_command(&self, number: u64) -> anyhow::Result<TeamCommand> {
        let composer = self.composer.clone();
        let interrupted = composer.state.version(&composer.fleet, number);
        let interrupted = interrupted.context("the interrupted version is gone")?;
        let credit = VersionCredit {
            author: interrupted.author.clone(),
            message: interrupted.message.clone(),
        };
        let compose = move || -> anyhow::Result<_> {
            let document = composer.resumed(number)?;
            let digest = document::canonical_digest(&serde_json::from_slice(&document)?)?;
            Ok((document, digest))
        };
        let (document, digest) = GENERAL_QUEUE.run(compose).await??;
        let version = self.version(credit, &document, digest).await?;
        Ok(TeamCommand::Resume(version))
    }

    async fn version(
        &self,
        credit: VersionCredit,
        document: &[u8],
        digest: krakend_domain::Digest,
    ) -> anyhow::Result<ComposedVersion> {
        let mut body = Bytes::from(document::compress(document)?);
        let mut upload = None;
        if body.len() > UploadChunk::MAX_BYTES {
            let id = Uuid::new_v4();
            for chunk in upload_chunks(id, std::mem::take(&mut body)) {
                propose(&self.context.group, chunk).await?;
            }
            upload = Some(id);
        }
        Ok(ComposedVersion {
            publication: VersionPublication {
                fleet: self.composer.fleet.clone(),
                parent: None,
                digest,
                body,
                size_bytes: document.len() as u64,
                author: credit.author,
                message: credit.message,
            },
            upload,
            files: document::file_digests(document)?,
        })
    }
}

fn compose(
    composer: &FleetComposer,
    members: &[Arc<TeamPublication>],
) -> Result<ComposedBatch, ComposeError> {
    let mut composition = composer.serving()?;
    for member in members {
        let endpoints = pending_endpoints(member)?;
        let violations = composer.violations(&member.team, &endpoints, &composition)?;
        if let Some(violation) = violations.into_iter().next() {
            return Ok(ComposedBatch::OutsideGrant {
                id: member.id,
                reason: violation.message,
            });
        }
        composition.replace(&member.team, endpoints);
    }
    Ok(ComposedBatch::Document(composition.into_document().into()))
}

fn shorten(text: &str, max_chars: usize) -> String {
    if text.chars().count() <= max_chars {
        return text.into();
    }
    text.chars().take(max_chars - 1).chain(['…']).collect()
}

impl AdmissionContext for QueueRunner<'_> {
    type Error = ReadError;

    fn group(&self) -> &GroupHandle {
        &self.context.group
    }

    fn nodes(&self) -> &NodeServiceContext {
        self.context
    }

    /// A batch has only publications that are approved.
    fn reason_to_spare_nodes(&self, _: &FleetName) -> Option<&'static str> {
        None
    }

    async fn latest_view(&self) -> Result<StateView, PublishError<ReadError>> {
        let view = self
            .context
            .group
            .linearizable(Instant::now() + PROPOSE_TIMEOUT);
        view.await.map_err(PublishError::Context)
    }
}
