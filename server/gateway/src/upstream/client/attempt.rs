//! One attempt at one host: how far it got, and the body that it shares with other attempts.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Method;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;

use crate::upstream::client::{BackendCallError, ClientBody};

/// How far the exchange with the host got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AttemptStage {
    /// The host was not contacted, because a layer such as an open circuit breaker or the cache ended the call, or no socket
    /// could be opened.
    #[default]
    NotStarted,
    Waiting,
    Unsent,
    Broken,
    Responded(u16),
}

/// The way in which a backend host failed a request or a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostFailure {
    /// No connection could be established, so nothing was sent.
    #[error("no connection")]
    Unreachable,
    #[error("the connection broke")]
    Broken,
    #[error("no response in time")]
    Timeout,
    #[error("status {0}")]
    Status(u16),
    #[error("its health check fails")]
    HealthCheck,
}

impl HostFailure {
    /// Whether overload could have caused this failure. Ejecting most hosts would then make the overload worse.
    pub fn may_be_overload(self) -> bool {
        matches!(self, Self::Timeout | Self::Status(_))
    }
}

/// A shared handle to the stage of an attempt. The innermost layer sets it, because outer layers convert statuses to errors and
/// back, so the call's result does not show what the host did.
#[derive(Clone, Debug)]
pub struct AttemptProgress(Arc<Mutex<AttemptState>>);

#[derive(Debug, Default)]
struct AttemptState {
    stage: AttemptStage,
    /// Whether the client's body has failed, or is being waited for.
    is_blocked_on_client: bool,
    /// Whether the host gets a request that must not be sent twice. A script or a modifier can turn a GET into such a request.
    is_unsafe: bool,
    /// Whether the attempt is given up for one at another host.
    is_superseded: bool,
    /// Whether the attempt goes on without its client.
    is_abandoned: bool,
    retry: RetryConditions,
}

/// The failures of an attempt after which another host gets the request.
#[derive(Debug, Default)]
pub struct RetryConditions {
    pub if_unsent: bool,
    /// Whether to retry after a broken connection, or after a response with one of `statuses`.
    pub if_sent: bool,
    pub statuses: Vec<u16>,
}

impl AttemptProgress {
    pub fn new(retry: RetryConditions) -> Self {
        Self(Arc::new(Mutex::new(AttemptState {
            retry,
            ..AttemptState::default()
        })))
    }

    pub fn is_blocked_on_client(&self) -> bool {
        self.0.lock().is_blocked_on_client
    }

    /// Records that the request is being sent to the host, and whether it is safe to repeat.
    pub fn begin_exchange(&self, method: &Method, body: &ClientBody) {
        let mut progress = self.0.lock();
        progress.stage = AttemptStage::Waiting;
        progress.is_unsafe = !method.is_safe() || !body.is_none();
    }

    pub fn is_unsafe(&self) -> bool {
        self.0.lock().is_unsafe
    }

    /// Whether the attempt is waiting for the host, rather than for the client's body.
    pub fn is_waiting_for_host(&self) -> bool {
        let progress = self.0.lock();
        progress.stage == AttemptStage::Waiting && !progress.is_blocked_on_client
    }

    /// Whether the attempt has failed in a way that will be retried, so that another host decides the request's outcome.
    pub fn will_be_retried(&self) -> bool {
        let progress = self.0.lock();
        let may_repeat = progress.retry.if_sent && !progress.is_unsafe;
        match progress.stage {
            _ if progress.is_superseded => true,
            AttemptStage::Unsent => progress.retry.if_unsent,
            AttemptStage::Broken => may_repeat,
            AttemptStage::Responded(status) => {
                may_repeat && progress.retry.statuses.contains(&status)
            }
            AttemptStage::NotStarted | AttemptStage::Waiting => false,
        }
    }

    pub fn supersede(&self) {
        self.0.lock().is_superseded = true;
    }

    pub fn abandon(&self) {
        self.0.lock().is_abandoned = true;
    }

    pub fn is_abandoned(&self) -> bool {
        self.0.lock().is_abandoned
    }

    pub fn set(&self, stage: AttemptStage) {
        self.0.lock().stage = stage;
    }

    pub fn stage(&self) -> AttemptStage {
        self.0.lock().stage
    }

    /// How the host failed, if it did.
    pub fn failure(
        &self,
        error: Option<&BackendCallError>,
        failure_statuses: &[u16],
    ) -> Option<HostFailure> {
        match (self.stage(), error) {
            (AttemptStage::Responded(status), _) if failure_statuses.contains(&status) => {
                Some(HostFailure::Status(status))
            }
            (AttemptStage::Unsent, _) => Some(HostFailure::Unreachable),
            _ if self.is_blocked_on_client() => None,
            (AttemptStage::Broken, _) => Some(HostFailure::Broken),
            (
                AttemptStage::Waiting | AttemptStage::Responded(_),
                Some(BackendCallError::Timeout),
            ) => Some(HostFailure::Timeout),
            _ => None,
        }
    }
}

/// The client's body between attempts: unread, buffered by a layer, or `None` once it is consumed.
#[derive(Clone, Debug)]
pub struct SharedBody(Arc<Mutex<Option<ClientBody>>>);

impl SharedBody {
    pub fn new(body: ClientBody) -> Self {
        Self(Arc::new(Mutex::new(Some(body))))
    }

    /// Whether no attempt has streamed a part of the body.
    pub fn is_whole(&self) -> bool {
        self.0.lock().is_some()
    }

    pub fn for_attempt(&self, progress: &AttemptProgress) -> ClientBody {
        match &*self.0.lock() {
            Some(buffered @ (ClientBody::Empty | ClientBody::Full(_))) => buffered.copy(),
            _ => ClientBody::Retryable(Box::new(LazyBody {
                shared: self.clone(),
                taken: None,
                progress: progress.clone(),
            })),
        }
    }

    /// Retains the body that one attempt has read completely, for the next attempts.
    pub fn store(&self, bytes: Bytes) {
        *self.0.lock() = Some(ClientBody::full(bytes));
    }
}

/// Takes the body from its [`SharedBody`] when it is first polled.
#[derive(Debug)]
pub struct LazyBody {
    shared: SharedBody,
    taken: Option<ClientBody>,
    progress: AttemptProgress,
}

impl LazyBody {
    pub fn shared(&self) -> SharedBody {
        self.shared.clone()
    }
}

impl Body for LazyBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        if this.taken.is_none() {
            this.taken = this.shared.0.lock().take();
        }
        match &mut this.taken {
            Some(body) => {
                let polled = Pin::new(body).poll_frame(cx);
                this.progress.0.lock().is_blocked_on_client =
                    matches!(polled, Poll::Pending | Poll::Ready(Some(Err(_))));
                polled
            }
            None => Poll::Ready(Some(Err(io::Error::other(
                "an earlier attempt has read the request body",
            )))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.taken.as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let unread = self.shared.0.lock();
        self.taken
            .as_ref()
            .or(unread.as_ref())
            .map(Body::size_hint)
            .unwrap_or_default()
    }
}
