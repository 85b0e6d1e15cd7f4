//! A group of one manager: the real state, and what its write-behind store would hold.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use krakend_domain::{
    AuditActor, AuditChannel, ClusterState, Command, CommandError, CommandOutput, Digest,
    FleetName, IdentityCommand, LicenseClaims, LicenseRecord, LogEntry, Millis, NewToken,
    Precondition, Submitter, TokenGrant, TokenRecord, TokenRole,
};
use krakend_gateway::KrakendCheckResult;
use krakend_publishing::{AdmissionContext, PublishContext, PublishError};
use uuid::Uuid;

use crate::{PlantedFault, recording::LogItem, step::Actor};

pub const START_MS: Millis = 1_800_000_000_000;
pub const FOREVER_MS: Millis = 2 * START_MS;

pub type RequestError = PublishError<Infallible>;

#[derive(Clone, Default)]
pub struct Replica {
    pub state: ClusterState,
    stored: BTreeMap<Vec<u8>, Vec<u8>>,
}

#[derive(Default)]
pub struct Group {
    pub replica: Replica,
    pub index: u64,
    pub now: Millis,
    pub planted: Option<PlantedFault>,
    /// Set while a recording is made.
    pub log: Option<Vec<LogItem>>,
}

impl Group {
    pub fn bootstrap(&mut self) {
        self.now = START_MS;
        let by = String::from("admin");
        let license = LicenseRecord {
            token: String::new(),
            claims: LicenseClaims {
                subscriber: "Simulation".into(),
                level: "business".into(),
                max_nodes: 1_000,
                features: Vec::new(),
                not_before_ms: 0,
                expires_ms: FOREVER_MS,
                grace_days: None,
            },
            installed_by: by.clone(),
            installed_ms: START_MS,
        };
        self.must(Command::Bootstrap {
            group_id: Uuid::from_u128(1),
            first_token: token(Actor::Admin),
        });
        let level = krakend_domain::FEATURE_LEVEL;
        self.must(Command::RaiseFeatureLevel { level, by });
        self.must(Command::InstallLicense(license));
        for actor in &Actor::ALL[1..] {
            let created = IdentityCommand::CreateToken(NewToken {
                record: token(*actor),
                scope: Default::default(),
                is_isolated: false,
                grant: (*actor == Actor::Pipeline).then_some(TokenGrant::Publish),
                teams: Default::default(),
            });
            self.must(Command::Identity(Box::new(created)));
        }
    }

    pub fn state(&self) -> &ClusterState {
        &self.replica.state
    }

    pub fn apply(&mut self, command: Command) -> Result<CommandOutput, CommandError> {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        let Replica { state, stored } = &mut self.replica;
        let outcome = state.apply(self.index, &entry);
        for key in outcome.changed {
            match state.encode_record(&key) {
                Some(value) => stored.insert(key.to_bytes(), value),
                None => stored.remove(&key.to_bytes()),
            };
        }
        self.record(|_| LogItem::Entry(Box::new(entry)));
        outcome.result
    }

    pub fn must(&mut self, command: Command) {
        self.apply(command).expect("the command is valid");
    }

    pub fn record(&mut self, item: impl FnOnce(&ClusterState) -> LogItem) {
        if let Some(log) = &mut self.log {
            log.push(item(&self.replica.state));
        }
    }

    /// Continues from the stored records. Returns whether they are those of the state.
    pub fn reload(&mut self) -> bool {
        let Replica { state, stored } = &mut self.replica;
        let records = BTreeMap::from_iter(state.records());
        let Ok(loaded) = ClusterState::from_records(stored.clone()) else {
            return false;
        };
        *state = loaded;
        BTreeMap::from_iter(state.records()) == records
            && stored
                .iter()
                .all(|(key, value)| records.get(key) == Some(value))
    }
}

fn token(actor: Actor) -> TokenRecord {
    TokenRecord {
        id: Uuid::from_u128(10 + actor as u128),
        name: name(actor),
        role: match actor {
            Actor::Admin => TokenRole::Admin,
            _ => TokenRole::Operator,
        },
        sha256: Digest([actor as u8; 32]),
        created_by: "admin".into(),
        expires_ms: None,
    }
}

pub fn name(actor: Actor) -> String {
    format!("{actor:?}").to_lowercase()
}

/// A caller of the API, or without an actor the leader.
pub struct Caller<'g> {
    group: RefCell<&'g mut Group>,
    actor: Option<Actor>,
    overrides: bool,
}

pub struct Written(CommandOutput);

impl AsRef<CommandOutput> for Written {
    fn as_ref(&self) -> &CommandOutput {
        &self.0
    }
}

impl<'g> Caller<'g> {
    pub fn new(group: &'g mut Group, actor: Option<Actor>, overrides: bool) -> Self {
        Self {
            group: RefCell::new(group),
            actor,
            overrides,
        }
    }

    /// Wraps the command as the API does.
    pub fn send(
        &self,
        precondition: Option<Precondition>,
        mut command: Command,
    ) -> Result<CommandOutput, CommandError> {
        let mut group = self.group.borrow_mut();
        let mut actor = self.actor;
        if let Some(fault) = group.planted {
            fault.tamper(group.state(), &mut actor, &mut command);
        }
        if let Some(token) = actor.map(token) {
            let actor = AuditActor {
                token_id: Some(token.id),
                name: token.name,
                role: Some(token.role),
                address: None,
                via: AuditChannel::Api,
                request: String::new(),
                action: None,
            };
            command = Command::Audited {
                actor,
                command: Box::new(command),
            };
        }
        if self.overrides {
            command = Command::Overriding {
                reason: "outage".into(),
                command: Box::new(command),
            };
        }
        group.apply(match precondition {
            Some(precondition) => precondition.wrap(command),
            None => command,
        })
    }
}

impl AdmissionContext for Caller<'_> {
    type Error = Infallible;

    fn inspect<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T {
        read(self.group.borrow().state())
    }

    async fn latest_state(&self) -> Result<ClusterState, RequestError> {
        Ok(self.inspect(ClusterState::clone))
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        Ok(job())
    }

    async fn check_with_krakend(
        &self,
        _: &FleetName,
        _: &[u8],
    ) -> Result<KrakendCheckResult, String> {
        Err("the nodes are simulated".into())
    }

    fn has_room_for(&self, _: &[u8]) -> bool {
        true
    }

    fn now_ms(&self) -> Millis {
        self.group.borrow().now
    }

    fn submitter(&self, state: &ClusterState, fleet: &FleetName) -> Submitter {
        let token = self.actor.map(|actor| token(actor).id);
        state.submitter(fleet, token, self.overrides.then_some("outage"))
    }
}

impl PublishContext for Caller<'_> {
    type Write = Written;

    async fn previous_result(&self) -> Result<Option<Written>, RequestError> {
        Ok(None)
    }

    async fn upload(&self, _: Bytes) -> Result<Uuid, RequestError> {
        unreachable!("every document fits into a log entry")
    }

    fn discard_upload(&self, _: Option<Uuid>) {}

    async fn propose(
        &self,
        precondition: Option<Precondition>,
        command: Command,
    ) -> Result<Written, RequestError> {
        Ok(Written(self.send(precondition, command)?))
    }
}

/// Runs a future that never has to wait.
pub fn complete<T>(future: impl Future<Output = T>) -> T {
    let mut context = Context::from_waker(Waker::noop());
    match Box::pin(future).as_mut().poll(&mut context) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the simulated group responds at once"),
    }
}
