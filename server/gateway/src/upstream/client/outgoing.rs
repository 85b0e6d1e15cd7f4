//! A request's body on its way to a backend.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

use crate::upstream::client::ClientBody;

/// A request body that signals when it has been sent: the connection then drops it, which closes the `sent` channel.
#[derive(Debug)]
pub struct OutgoingBody {
    pub body: ClientBody,
    pub sent: Option<oneshot::Sender<()>>,
    /// Set while the client's next data is awaited, or once its body has failed.
    pub waits_for_client: Option<Arc<AtomicBool>>,
}

impl Body for OutgoingBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Some(flag) = &self.waits_for_client {
            let is_waiting = matches!(polled, Poll::Pending | Poll::Ready(Some(Err(_))));
            flag.store(is_waiting, Ordering::Relaxed);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
