//! Clients: they read and publish through any manager, and tell what came of it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use krakend_domain::{Command, CommandError, CommandOutput, Digest, FleetName, VersionPublication};

use super::{
    checks::{Acknowledged, newest},
    machine::Machine,
    world::{World, world},
};
use crate::{error::ProposeError, rt::Instant};

const WITHIN: Duration = Duration::from_millis(2_500);

/// Runs until it is told to stop.
pub(super) struct Client {
    pub machines: Arc<Vec<Machine>>,
    pub stop: Arc<std::sync::atomic::AtomicBool>,
    /// Its operations are numbered from here.
    pub first: u64,
}

impl Client {
    pub(super) async fn run(self) {
        let world = world();
        let mut operation = self.first;
        // The newest version that it knows of.
        let mut parent = None;
        while !self.stop.load(std::sync::atomic::Ordering::Relaxed) {
            let pause = world.random(|random| random.millis(5..140));
            world.sleep(pause).await;
            let machine = self.any(&world);
            if world.random(|random| random.percent(40)) {
                if let Some(newest) = read(&world, &machine).await {
                    parent = newest;
                }
                continue;
            }
            operation += 1;
            let keyed = world.random(|random| random.percent(50));
            let asked = Asked {
                operation,
                parent,
                keyed,
            };
            parent = self.publish(&world, asked, machine).await.unwrap_or(parent);
        }
    }

    /// One publication through `machine`; true when it was acknowledged.
    pub(super) async fn write(&self, asked: Asked, machine: Machine) -> bool {
        self.publish(&world(), asked, machine).await == Some(Some(asked.digest()))
    }

    fn any(&self, world: &World) -> Machine {
        world.random(|random| random.one_of(&self.machines).clone())
    }

    /// Returns the newest version where it has learnt that.
    async fn publish(
        &self,
        world: &World,
        asked: Asked,
        machine: Machine,
    ) -> Option<Option<Digest>> {
        let since = world.checks().known();
        world.checks().will_follow(asked.operation, asked.parent);
        let mut machine = machine;
        for _ in 0..4 {
            match propose(&machine, asked.command()).await {
                Told::Done(index, CommandOutput::Published { number, digest, .. }) => {
                    let done = Acknowledged { number, index };
                    world.checks().was_done(asked.operation, since, done);
                    return Some(Some(digest));
                }
                Told::Done(_, other) => {
                    world.fail(format!("writes: {} is answered {other:?}", asked.operation));
                    return None;
                }
                Told::Refused(current) => {
                    world.checks().was_refused(asked.operation);
                    return current;
                }
                Told::Unknown if asked.keyed => {
                    world.sleep(Duration::from_millis(50)).await;
                    machine = self.any(world);
                }
                Told::Unknown => return None,
                Told::NothingDone if asked.keyed => return None,
                Told::NothingDone => {
                    world.checks().was_refused(asked.operation);
                    return None;
                }
            }
        }
        None
    }
}

/// A publication that a client wants.
#[derive(Clone, Copy)]
pub(super) struct Asked {
    pub operation: u64,
    pub parent: Option<Digest>,
    /// With a key, so that it may be repeated.
    pub keyed: bool,
}

impl Asked {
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
        match self.keyed {
            false => publish,
            true => Command::Idempotent {
                key: self.operation.to_string(),
                request: self.digest(),
                command: Box::new(publish),
            },
        }
    }
}

/// What a client knows of its write.
enum Told {
    Done(u64, CommandOutput),
    /// Never done; the newest version where the answer says it.
    Refused(Option<Option<Digest>>),
    NothingDone,
    Unknown,
}

async fn propose(machine: &Machine, command: Command) -> Told {
    if machine.group().is_none() {
        return Told::NothingDone;
    }
    let asked = machine.ask(2 * WITHIN, |group| async move {
        group.propose(command, Instant::now() + WITHIN).await
    });
    // A manager that died, or stands still, leaves its client without an answer.
    let Some(answer) = asked.await else {
        return Told::Unknown;
    };
    match answer {
        Ok(done) => match done.applied {
            CommandOutput::Replayed { index, result } => match *result {
                Ok(applied) => Told::Done(index, applied),
                Err(rejected) => Told::Refused(current(&rejected)),
            },
            applied => Told::Done(done.index, applied),
        },
        Err(ProposeError::Rejected { rejected, .. }) => Told::Refused(current(&rejected)),
        Err(error) if error.is_indeterminate() => Told::Unknown,
        Err(_) => Told::NothingDone,
    }
}

fn current(rejected: &CommandError) -> Option<Option<Digest>> {
    match rejected {
        CommandError::StaleParent { current } => Some(current.map(|(_, digest)| digest)),
        _ => None,
    }
}

/// The newest version, where the read was answered.
pub(super) async fn read(world: &World, machine: &Machine) -> Option<Option<Digest>> {
    let since = world.checks().known();
    let asked = machine.ask(2 * WITHIN, |group| async move {
        group.linearizable(Instant::now() + WITHIN).await
    });
    let view = asked.await?.ok()?;
    world.checks().was_read(since, &view);
    Some(newest(&view.state).map(|(_, digest)| digest))
}
