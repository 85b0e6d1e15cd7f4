//! Simulated clients that read and publish through random managers, and report the results to the invariant checker.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use krakend_domain::{Command, CommandError, CommandOutput, Digest, FleetName, VersionPublication};

use super::{
    invariants::{AcknowledgedWrite, newest_version},
    machine::SimulatedMachine,
    world::{SimulatedWorld, world},
};
use crate::{error::ProposeError, rt::Instant};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(2_500);

/// A client that issues random reads and writes until `stop` is set.
pub(super) struct SimulatedClient {
    pub machines: Arc<Vec<SimulatedMachine>>,
    pub stop: Arc<std::sync::atomic::AtomicBool>,
    /// This client's operations are numbered upwards from this value.
    pub first_operation: u64,
}

impl SimulatedClient {
    pub(super) async fn run(self) {
        let world = world();
        let mut operation = self.first_operation;
        // The newest version that this client has seen.
        let mut parent = None;
        while !self.stop.load(std::sync::atomic::Ordering::Relaxed) {
            let pause = world.random(|random| random.millis(5..140));
            world.sleep(pause).await;
            let machine = self.random_machine(&world);
            if world.random(|random| random.percent(40)) {
                if let Some(newest) = read(&world, &machine).await {
                    parent = newest;
                }
                continue;
            }
            operation += 1;
            let is_idempotent = world.random(|random| random.percent(50));
            let request = PublishRequest {
                operation,
                parent,
                is_idempotent,
            };
            parent = self
                .publish(&world, request, machine)
                .await
                .unwrap_or(parent);
        }
    }

    /// Publishes once through `machine`. Returns `true` if the write was acknowledged.
    pub(super) async fn write(&self, request: PublishRequest, machine: SimulatedMachine) -> bool {
        self.publish(&world(), request, machine).await == Some(Some(request.digest()))
    }

    fn random_machine(&self, world: &SimulatedWorld) -> SimulatedMachine {
        world.random(|random| random.choose(&self.machines).clone())
    }

    /// Publishes a version. Returns the digest of the newest version if the response reveals it.
    async fn publish(
        &self,
        world: &SimulatedWorld,
        request: PublishRequest,
        machine: SimulatedMachine,
    ) -> Option<Option<Digest>> {
        let min_index = world.invariants().observed_index();
        world
            .invariants()
            .record_parent(request.operation, request.parent);
        let mut machine = machine;
        for _ in 0..4 {
            match propose(&machine, request.command()).await {
                WriteOutcome::Done(index, CommandOutput::Published { number, digest, .. }) => {
                    let write = AcknowledgedWrite { number, index };
                    world
                        .invariants()
                        .record_acknowledged(request.operation, min_index, write);
                    return Some(Some(digest));
                }
                WriteOutcome::Done(_, other) => {
                    world.fail(format!(
                        "writes: {} is answered {other:?}",
                        request.operation
                    ));
                    return None;
                }
                WriteOutcome::Rejected(current) => {
                    world.invariants().record_rejected(request.operation);
                    return current;
                }
                WriteOutcome::Indeterminate if request.is_idempotent => {
                    world.sleep(Duration::from_millis(50)).await;
                    machine = self.random_machine(world);
                }
                WriteOutcome::Indeterminate => return None,
                WriteOutcome::NotWritten if request.is_idempotent => return None,
                WriteOutcome::NotWritten => {
                    world.invariants().record_rejected(request.operation);
                    return None;
                }
            }
        }
        None
    }
}

/// A client's request to publish a version.
#[derive(Clone, Copy)]
pub(super) struct PublishRequest {
    pub operation: u64,
    pub parent: Option<Digest>,
    /// Whether the request has an idempotency key, and so may be retried.
    pub is_idempotent: bool,
}

impl PublishRequest {
    fn digest(&self) -> Digest {
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&self.operation.to_be_bytes());
        Digest(digest)
    }

    fn command(&self) -> Command {
        let publish = Command::Publish(VersionPublication {
            fleet: FleetName::default_fleet(),
            parent: self.parent,
            digest: self.digest(),
            body: Bytes::from_static(b"{}"),
            size_bytes: 2,
            author: self.operation.to_string(),
            message: String::new(),
        });
        if self.is_idempotent {
            Command::Idempotent {
                key: self.operation.to_string(),
                request: self.digest(),
                command: Box::new(publish),
            }
        } else {
            publish
        }
    }
}

/// The outcome of a write, as the client sees it.
enum WriteOutcome {
    Done(u64, CommandOutput),
    /// The state machine rejected the write. Holds the newest version if the error names it.
    Rejected(Option<Option<Digest>>),
    NotWritten,
    Indeterminate,
}

async fn propose(machine: &SimulatedMachine, command: Command) -> WriteOutcome {
    if machine.group().is_none() {
        return WriteOutcome::NotWritten;
    }
    let request = machine.call(2 * REQUEST_TIMEOUT, |group| async move {
        group
            .propose(command, Instant::now() + REQUEST_TIMEOUT)
            .await
    });
    // The client receives no response if the manager has crashed or is paused.
    let Some(response) = request.await else {
        return WriteOutcome::Indeterminate;
    };
    match response {
        Ok(proposal) => match proposal.applied {
            CommandOutput::Replayed { index, result } => match *result {
                Ok(applied) => WriteOutcome::Done(index, applied),
                Err(rejected) => WriteOutcome::Rejected(current_version(&rejected)),
            },
            applied => WriteOutcome::Done(proposal.index, applied),
        },
        Err(ProposeError::Rejected { rejected, .. }) => {
            WriteOutcome::Rejected(current_version(&rejected))
        }
        Err(error) if error.is_indeterminate() => WriteOutcome::Indeterminate,
        Err(_) => WriteOutcome::NotWritten,
    }
}

fn current_version(rejected: &CommandError) -> Option<Option<Digest>> {
    match rejected {
        CommandError::StaleParent {
            current: current_version,
        } => Some(current_version.map(|(_, digest)| digest)),
        _ => None,
    }
}

/// Performs a linearizable read. Returns the digest of the newest version if the read succeeds.
pub(super) async fn read(
    world: &SimulatedWorld,
    machine: &SimulatedMachine,
) -> Option<Option<Digest>> {
    let min_index = world.invariants().observed_index();
    let request = machine.call(2 * REQUEST_TIMEOUT, |group| async move {
        group.linearizable(Instant::now() + REQUEST_TIMEOUT).await
    });
    let view = request.await?.ok()?;
    world.invariants().record_read(min_index, &view);
    Some(newest_version(&view.state).map(|(_, digest)| digest))
}
