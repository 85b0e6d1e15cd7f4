//! Asks the embedded engine what KrakenD was asked, and tells where their answers differ. Clients get KrakenD's.

mod difference;

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use krakend_gateway::{Engine, NO_ROUTE, RouteTable};
use tokio::sync::{Semaphore, mpsc, oneshot};

use difference::{Seen, difference};

/// Larger answers are not compared.
const MAX_BYTES: usize = 1 << 20;
/// Requests that are compared at a time; others pass by.
const AT_ONCE: usize = 16;

/// One request that both have answered.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Compared {
    /// Method and pattern.
    pub endpoint: String,
    /// What differs, in words; `None` for equal answers.
    pub difference: Option<String>,
}

/// Goes on until the receiver of what it finds is gone.
pub(crate) struct Comparison {
    engine: Engine,
    /// Of a hundred requests.
    share: u8,
    found: mpsc::Sender<Compared>,
    places: Arc<Semaphore>,
}

/// Where KrakenD's answer to a compared request goes.
pub(crate) struct Theirs(oneshot::Sender<Seen>);

/// KrakenD's answer while it is on its way to the client.
pub(crate) struct Copying {
    seen: Seen,
    body: Vec<u8>,
    theirs: Theirs,
}

impl Theirs {
    pub(crate) fn answered(self, status: StatusCode, headers: &HeaderMap) -> Copying {
        let seen = Seen {
            status,
            headers: headers.clone(),
            body: Bytes::new(),
        };
        Copying {
            seen,
            body: Vec::new(),
            theirs: self,
        }
    }
}

impl Copying {
    /// Nothing once it is larger than what is compared.
    pub(crate) fn with(mut self, bytes: &[u8]) -> Option<Self> {
        self.body.extend_from_slice(bytes);
        (self.body.len() <= MAX_BYTES).then_some(self)
    }

    pub(crate) fn done(mut self) {
        self.seen.body = self.body.into();
        // Nobody compares any more.
        let _ = self.theirs.0.send(self.seen);
    }
}

impl Comparison {
    /// `share` is of a hundred requests.
    pub(crate) fn new(engine: Engine, share: u8, found: mpsc::Sender<Compared>) -> Self {
        Self {
            engine,
            share,
            found,
            places: Arc::new(Semaphore::new(AT_ONCE)),
        }
    }

    /// Whether nobody wants to know any more.
    pub(crate) fn is_over(&self) -> bool {
        self.found.is_closed()
    }

    /// Asks the engine as well, if this request is to be compared: a GET, whose repetition changes nothing.
    pub(crate) fn begin(
        &self,
        parts: &Parts,
        peer: SocketAddr,
        routes: Option<&RouteTable>,
    ) -> Option<Theirs> {
        if parts.method != Method::GET || rand::random_range(0..100) >= self.share {
            return None;
        }
        let place = self.places.clone().try_acquire_owned().ok()?;
        let pattern = routes.and_then(|it| it.endpoint_of("GET", parts.uri.path()));
        let endpoint = format!("GET {}", pattern.unwrap_or(NO_ROUTE));
        let (theirs, answered) = oneshot::channel();
        let (engine, found, parts) = (self.engine.clone(), self.found.clone(), parts.clone());
        tokio::spawn(async move {
            let _place = place;
            let ours = ask(&engine, &parts, peer).await;
            // The client went away, or the answer is too large.
            let (Some(ours), Ok(theirs)) = (ours, answered.await) else {
                return;
            };
            let mut found_out = difference(&theirs, [&ours, &ours]);
            if found_out.is_some() {
                // It may be what changes by itself.
                let Some(again) = ask(&engine, &parts, peer).await else {
                    return;
                };
                found_out = difference(&theirs, [&ours, &again]);
            }
            let compared = Compared {
                endpoint,
                difference: found_out,
            };
            let _ = found.send(compared).await;
        });
        Some(Theirs(theirs))
    }
}

async fn ask(engine: &Engine, parts: &Parts, peer: SocketAddr) -> Option<Seen> {
    let (head, body) = engine
        .handle_without_body(parts.clone(), peer)
        .await
        .into_parts();
    let body = Limited::new(body, MAX_BYTES).collect().await.ok()?;
    Some(Seen {
        status: head.status,
        headers: head.headers,
        body: body.to_bytes(),
    })
}
