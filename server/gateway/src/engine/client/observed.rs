//! Exchanges that telemetry is told of.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{HeaderMap, TRANSFER_ENCODING};
use http::{Method, Response, Uri};

use super::redirect::Hop;
use super::{AnswerBody, CallError, HttpClient};
use crate::engine::body::ClientBody;
use crate::layers::Exchanges;

impl HttpClient {
    /// The same, with every exchange told.
    pub fn with_exchanges(&self, exchanges: Option<&Arc<Exchanges>>) -> Self {
        HttpClient {
            exchanges: exchanges.cloned(),
            ..self.clone()
        }
    }

    pub(super) fn ask_and_tell<'h>(
        &'h self,
        exchanges: &'h Arc<Exchanges>,
        hop: &'h mut Hop,
        body: ClientBody,
    ) -> BoxFuture<'h, Result<Response<AnswerBody>, CallError>> {
        // A body that goes in chunks has no length for KrakenD.
        let size = match hop.headers.contains_key(TRANSFER_ENCODING) {
            true => Some(0),
            false => hyper::body::Body::size_hint(&body).exact(),
        };
        let exchange = exchanges.begin(&hop.method, &hop.uri, &mut hop.headers, size);
        let answer = async move {
            let answer = match &self.cache {
                Some(cache) => self.send_cached(cache, hop, body).await,
                None => self.send(hop, body).await,
            };
            match answer {
                Ok(answer) => Ok(exchange.answered(answer)),
                Err(error) => {
                    exchange.failed(&error);
                    Err(error)
                }
            }
        };
        answer.boxed()
    }

    /// One request. Whoever asks follows redirects, or does not.
    pub async fn ask_once(
        &self,
        method: Method,
        uri: Uri,
        headers: HeaderMap,
        body: ClientBody,
    ) -> Result<Response<AnswerBody>, CallError> {
        let mut hop = Hop {
            method,
            uri,
            headers,
        };
        self.ask(&mut hop, body).await
    }
}
