//! Who asks, and what they may do.

use std::{convert::Infallible, net::IpAddr, sync::Arc, time::Instant};

use axum::{
    extract::{ConnectInfo, FromRequestParts},
    http::{HeaderMap, Method, StatusCode, header, request::Parts},
};
use krakend_domain::{
    AuditActor, AuditChannel, ClusterState, Command, Digest, FleetName, JoinRole, NodeId, TokenId,
    TokenRecord, TokenRole, TokenScope,
};
use krakend_proto::connection_limit::ConnectionSlot;
use sha2::Digest as _;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    Api, cookie, deadline, forwarded, problem::Failure, read, signed_out::SessionName, stall::Peer,
};
use crate::{clock, trust::Ended};

/// To whom a token is said to open nothing.
const UNKNOWN: u16 = StatusCode::UNAUTHORIZED.as_u16();

/// The bearer of a valid token or of a browser's session.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Of the token; what belongs to a caller is found by it.
    pub id: TokenId,
    /// Name of the token.
    pub name: String,
    pub role: TokenRole,
    pub expires_ms: Option<u64>,
    /// For the audit trail.
    pub origin: Origin,
    /// What narrows the role.
    pub scope: Option<TokenScope>,
    /// Whether the group keeps an audit trail.
    pub audited: bool,
    /// The browser's.
    pub session: Option<SessionName>,
    /// Held until the request ends.
    pub place: Option<Arc<OwnedSemaphorePermit>>,
}

/// Where a request came from, and what it was.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The client's, as far as it is known: behind proxies that are not trusted the last one's.
    pub address: Option<IpAddr>,
    /// A browser's session, as opposed to a token.
    pub web: bool,
    /// Method and path.
    pub request: String,
    /// What is done, where the command alone does not say it.
    pub action: Option<&'static str>,
    /// The place of the connection, which whoever has a token keeps.
    pub guest: Option<Arc<ConnectionSlot>>,
}

impl FromRequestParts<Arc<Api>> for Origin {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Self, Infallible> {
        let peer = parts.extensions.get::<ConnectInfo<Peer>>();
        let guest = peer.and_then(|peer| peer.0.guest.clone());
        let peer = peer.map(|peer| peer.0.address.ip());
        let trusted = &api.settings.trusted_proxies;
        Ok(Self {
            address: peer.map(|peer| forwarded::client(peer, &parts.headers, trusted)),
            web: false,
            request: format!("{} {}", parts.method, parts.uri.path()),
            action: None,
            guest,
        })
    }
}

/// A caller who may at least read.
pub struct Viewer(pub Caller);
/// A caller who may publish and manage nodes.
pub struct Operator(pub Caller);
/// A caller who may manage tokens and the licence.
pub struct Admin(pub Caller);

impl Caller {
    pub async fn of(
        api: &Api,
        headers: &HeaderMap,
        method: &Method,
        origin: Origin,
    ) -> Result<Self, Failure> {
        let until = deadline::before_all_steps(headers);
        if let Some(token) = bearer(headers) {
            // What is compared is a digest, so timing tells nothing of the token.
            let sha256 = Digest(sha2::Sha256::digest(token.trim().as_bytes()).into());
            return Self::of_digest(api, &sha256, origin, until)
                .await?
                .begin(api);
        }
        if let Some(session) = cookie::shown(api, headers) {
            let caller = Self::of_session(api, &session, origin, until).await?;
            // Another site can make a browser send the cookie, but not this header.
            if !method.is_safe() && !headers.contains_key("x-requested-with") {
                return Err(Failure::new(
                    StatusCode::FORBIDDEN,
                    "cross-site",
                    "a write with the browser's session needs the header X-Requested-With",
                ));
            }
            return caller.begin(api);
        }
        Err(Failure::new(
            StatusCode::UNAUTHORIZED,
            "unauthenticated",
            "send `Authorization: Bearer TOKEN`; the first token is in `admin_token_file`, or else in <data_dir>/admin-token of every manager",
        ))
    }

    /// Who shows the token with this SHA-256. One that this manager does not know is judged by the group's newest state: it may
    /// have been made a moment ago, by another manager.
    pub async fn of_digest(
        api: &Api,
        sha256: &Digest,
        origin: Origin,
        until: Instant,
    ) -> Result<Self, Failure> {
        let limits = &api.shared.limits;
        if let Some(caller) = Self::known(api, sha256, &origin)? {
            limits.look(origin.address, Some(caller.id), Instant::now())?;
            return Ok(caller);
        }
        // Before anybody is asked: strangers are not to make the leader work.
        limits.look(origin.address, None, Instant::now())?;
        let judged = Self::newest(api, sha256, &origin, until).await;
        let was_guess = matches!(&judged, Err(failure) if failure.0.status == UNKNOWN);
        if !was_guess {
            let id = judged.as_ref().ok().map(|caller| caller.id);
            limits.take_back(origin.address, id, Instant::now());
        }
        judged
    }

    /// Who shows a browser's session, which only a manager of the group can have made.
    pub async fn of_session(
        api: &Api,
        session: &cookie::Shown,
        origin: Origin,
        until: Instant,
    ) -> Result<Self, Failure> {
        let origin = Origin {
            web: true,
            ..origin
        };
        let sha256 = &session.sha256;
        let name = session.name();
        if api
            .group
            .inspect(|state| api.shared.signed_out.has(state, &name))
        {
            return Err(signed_out());
        }
        let caller = match Self::known(api, sha256, &origin)? {
            Some(caller) => caller,
            None => Self::newest(api, sha256, &origin, until).await?,
        };
        Ok(Self {
            expires_ms: Some(session.expires_s * 1000),
            session: Some(name),
            ..caller
        })
    }

    /// As far as this manager knows the token.
    fn known(api: &Api, sha256: &Digest, origin: &Origin) -> Result<Option<Self>, Failure> {
        api.group.inspect(|state| {
            let found = state.authenticate(sha256, clock::decide_ms(state));
            if found.is_none() && state.meta().group_id.is_none() {
                let why = api.group.waiting_reason();
                let why = why.map_or(String::new(), |why| format!(": {why}"));
                return Err(Failure::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "not-formed",
                    format!("the group has not formed yet, so no token is known{why}"),
                ));
            }
            Ok(found.map(|found| {
                let expires_ms = found.0.expires_ms;
                Self::new(state, found, expires_ms, origin.clone())
            }))
        })
    }

    /// Who shows a token that this manager does not know, as the group knows it now. Whoever comes while the group is being
    /// asked shares the next question, so however many ask, the leader hears of one at a time.
    async fn newest(
        api: &Api,
        sha256: &Digest,
        origin: &Origin,
        until: Instant,
    ) -> Result<Self, Failure> {
        let ended = || Ended::of(&api.group.stale().state, &api.trust.ring(), sha256);
        let known = ended();
        if known != Ended::Unknown {
            return Err(refused(known));
        }
        let place = api.shared.judging.enter();
        let _place = place.ok_or_else(|| unjudged("too many requests are waiting"))?;
        let asked = read::linearizable(api, until).await;
        asked.map_err(|failure| unjudged(&failure.0.detail))?;
        Self::known(api, sha256, origin)?.ok_or_else(|| refused(ended()))
    }

    pub fn new(
        state: &ClusterState,
        (token, role): (&TokenRecord, TokenRole),
        expires_ms: Option<u64>,
        origin: Origin,
    ) -> Self {
        Self {
            id: token.id,
            name: token.name.clone(),
            role,
            expires_ms,
            origin,
            scope: state.token_scope(token.id).cloned(),
            audited: !state.is_forming(),
            session: None,
            place: None,
        }
    }

    /// Its request begins, unless its token has reached a limit.
    fn begin(mut self, api: &Api) -> Result<Self, Failure> {
        if let Some(guest) = &self.origin.guest {
            guest.exempt_from_limit();
        }
        if let Some(scope) = &self.scope {
            self.place = api.shared.limits.begin(self.id, scope, Instant::now())?;
        }
        Ok(self)
    }

    /// Whether a token that is bound to fleets may do this.
    pub fn may(&self, state: &ClusterState, command: &Command) -> Result<(), Failure> {
        let Some(scope) = self.scope.as_ref().filter(|it| !it.fleets.is_empty()) else {
            return Ok(());
        };
        let fleet = match command.without_judge_options() {
            Command::RetryRollout(retry) => Some(&retry.fleet),
            Command::SetPolicy { fleet, .. }
            | Command::SetJudgeSettings { fleet, .. }
            | Command::SetExternalCheck { fleet, .. }
            | Command::SetFreeze { fleet, .. }
            | Command::BeginRollout { fleet, .. }
            | Command::SteerRollout { fleet, .. } => Some(fleet),
            Command::CreateJoinToken(record) if record.role == JoinRole::Node => {
                Some(&record.fleet)
            }
            Command::LeaveNode { node_id, .. }
            | Command::RevokeNode { node_id }
            | Command::DrainNode { node_id, .. }
            | Command::ReportRestart { node_id, .. } => {
                state.node(*node_id).map(|node| &node.fleet)
            }
            Command::RevokeToken { id, .. } => {
                let token = state.join_token(*id);
                let token = token.filter(|token| token.role == JoinRole::Node);
                token.map(|token| &token.fleet)
            }
            command => command.publication().map(|it| &it.fleet),
        };
        self.within(scope, fleet)
    }

    /// Refuses what is asked of a node outside of the token's fleets, for requests that are no command.
    pub fn may_change_node(&self, state: &ClusterState, node_id: NodeId) -> Result<(), Failure> {
        match self.scope.as_ref().filter(|it| !it.fleets.is_empty()) {
            None => Ok(()),
            Some(scope) => self.within(scope, state.node(node_id).map(|node| &node.fleet)),
        }
    }

    /// The same for a fleet.
    pub fn may_change_fleet(&self, fleet: &FleetName) -> Result<(), Failure> {
        match self.scope.as_ref().filter(|it| !it.fleets.is_empty()) {
            None => Ok(()),
            Some(scope) => self.within(scope, Some(fleet)),
        }
    }

    /// The same for what is asked of a manager, which belongs to no fleet.
    pub fn may_change_managers(&self) -> Result<(), Failure> {
        match self.scope.as_ref().filter(|it| !it.fleets.is_empty()) {
            None => Ok(()),
            Some(scope) => self.within(scope, None),
        }
    }

    fn within(&self, scope: &TokenScope, fleet: Option<&FleetName>) -> Result<(), Failure> {
        if fleet.is_some_and(|fleet| scope.fleets.contains(fleet)) {
            return Ok(());
        }
        let names: Vec<_> = scope.fleets.iter().map(FleetName::as_str).collect();
        Err(Failure::new(
            StatusCode::FORBIDDEN,
            "outside-scope",
            format!(
                "the token {} may only change {}",
                self.name,
                names.join(", ")
            ),
        ))
    }

    /// Says what is done, where the command alone does not.
    pub fn doing(mut self, action: &'static str) -> Self {
        self.origin.action = Some(action);
        self
    }

    /// Who it is, for the audit trail.
    pub fn actor(&self) -> AuditActor {
        let origin = &self.origin;
        AuditActor {
            token_id: Some(self.id),
            name: self.name.clone(),
            role: Some(self.role),
            address: origin.address.map(|it| it.to_string()),
            via: match origin.web {
                true => AuditChannel::Web,
                false => AuditChannel::Api,
            },
            request: origin.request.clone(),
            action: origin.action.map(Into::into),
        }
    }

    /// Whether the token still stands, and the browser's session.
    pub fn is_valid(&self, api: &Api, state: &ClusterState) -> bool {
        let now_ms = clock::decide_ms(state);
        let expired = self.expires_ms.is_some_and(|expires| now_ms >= expires);
        let is_over = |session| api.shared.signed_out.has(state, session);
        state.token(self.id).is_some() && !expired && !self.session.as_ref().is_some_and(is_over)
    }

    fn at_least(self, role: TokenRole) -> Result<Self, Failure> {
        if self.role >= role {
            return Ok(self);
        }
        let word = |role: TokenRole| format!("{role:?}").to_lowercase();
        Err(Failure::new(
            StatusCode::FORBIDDEN,
            "forbidden",
            format!(
                "the token {} has the role {}; this needs the role {}",
                self.name,
                word(self.role),
                word(role)
            ),
        ))
    }
}

/// Of a token or a session by which nobody is let in.
fn refused(ended: Ended) -> Failure {
    let help = match ended {
        Ended::Unknown => {
            "the first token is in `admin_token_file`, or else in <data_dir>/admin-token of every manager"
        }
        _ => "an admin can create another with `krakend-cluster-manager token create`",
    };
    let detail = format!("{ended}; {help}");
    Failure::new(StatusCode::UNAUTHORIZED, "bad-token", detail)
}

/// Of a browser whose session was ended, here or under another host name.
pub fn signed_out() -> Failure {
    Failure::new(
        StatusCode::UNAUTHORIZED,
        "unauthenticated",
        "this session has ended: sign in again",
    )
}

/// Neither right nor wrong, as far as anybody knows.
pub fn unjudged(why: &str) -> Failure {
    Failure::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "no-leader",
        format!(
            "this manager does not know the token, and cannot ask the group whether it was just created: {why}"
        ),
    )
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token)
}

macro_rules! extractor {
    ($name:ident, $role:expr) => {
        impl FromRequestParts<Arc<Api>> for $name {
            type Rejection = Failure;

            async fn from_request_parts(
                parts: &mut Parts,
                api: &Arc<Api>,
            ) -> Result<Self, Failure> {
                let Ok(origin) = Origin::from_request_parts(parts, api).await;
                Caller::of(api, &parts.headers, &parts.method, origin)
                    .await?
                    .at_least($role)
                    .map($name)
            }
        }
    };
}

extractor!(Viewer, TokenRole::Viewer);
extractor!(Operator, TokenRole::Operator);
extractor!(Admin, TokenRole::Admin);
