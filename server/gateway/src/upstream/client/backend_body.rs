//! The streamed body of a backend's response, which is decompressed if the gateway requested gzip.

use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use flate2::write::MultiGzDecoder;
use http::{HeaderMap, header};
use hyper::body::{Body, Frame, SizeHint};

use super::connection::ResponseBody;
use super::outgoing::OutgoingBody;
use crate::base::yield_budget::YieldBudget;
use crate::protocol::upgrade::UpgradedConnection;

/// The number of bytes that are decompressed before the task yields to other requests.
const SLICE_BYTES: usize = 256 * 1024;

/// The reason why a response body ended prematurely.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The backend aborted its response, so the client has received only a part.
    #[error("the backend's response was cut short: {0}")]
    Backend(#[source] std::io::Error),
    /// The response is declared as gzip, but cannot be decompressed.
    #[error("the backend's response is not valid gzip: {0}")]
    Decompression(#[source] std::io::Error),
    /// Compressing the response for the client failed.
    #[error("the response cannot be compressed: {0}")]
    Compression(#[source] std::io::Error),
    /// The endpoint's timeout expired. As in KrakenD, it covers the whole response, including the body.
    #[error(
        "the answer was cut off because the endpoint's timeout passed; raise the endpoint's timeout"
    )]
    Timeout,
    /// The client's key or token is no longer valid.
    #[error("the response was cut off because its key or token was revoked")]
    Revoked,
}

/// The body of a backend's response.
#[derive(Debug)]
pub enum BackendBody {
    Plain(ResponseBody<OutgoingBody>),
    Gzip(Box<GzipDecoder>),
    /// A body that is served from the cache.
    Cached(Option<Bytes>),
    /// A body whose data is also passed to an observer.
    Observed(Box<(BackendBody, Box<dyn BodyObserver>)>),
}

/// Observes a response body while it is streamed.
pub trait BodyObserver: std::fmt::Debug + Send + Sync {
    fn on_data(&mut self, data: &Bytes);
    /// Called when the body has ended, either completely or with an error. It may be called more than once.
    fn on_end(&mut self, is_complete: bool);
}

#[derive(Debug)]
pub struct GzipDecoder {
    inner: ResponseBody<OutgoingBody>,
    /// Data that has been received but not yet decompressed.
    compressed: Bytes,
    decoder: MultiGzDecoder<Vec<u8>>,
    state: GzipDecoderState,
    budget: YieldBudget<SLICE_BYTES>,
}

#[derive(Debug, PartialEq, Eq)]
enum GzipDecoderState {
    /// No data has arrived yet. As in Go, a stream that ends in this state is an empty body, not invalid gzip.
    Empty,
    Decoding,
    Done,
}

impl BackendBody {
    pub fn from_gzip(inner: ResponseBody<OutgoingBody>) -> Self {
        BackendBody::Gzip(Box::new(GzipDecoder {
            inner,
            compressed: Bytes::new(),
            decoder: MultiGzDecoder::new(Vec::new()),
            state: GzipDecoderState::Empty,
            budget: YieldBudget::default(),
        }))
    }

    pub fn observed(self, observer: Box<dyn BodyObserver>) -> Self {
        BackendBody::Observed(Box::new((self, observer)))
    }

    /// The connection, if the backend has switched protocols.
    pub fn into_upgraded(self) -> Option<UpgradedConnection> {
        match self {
            BackendBody::Plain(inner) => inner.into_upgraded(),
            BackendBody::Observed(observed) => observed.0.into_upgraded(),
            BackendBody::Gzip(_) | BackendBody::Cached(_) => None,
        }
    }

    /// Decompresses the body even if the gateway did not request gzip itself.
    pub fn decompressed(self) -> Self {
        match self {
            BackendBody::Plain(inner) => BackendBody::from_gzip(inner),
            BackendBody::Observed(observed) => {
                let (inner, observer) = *observed;
                inner.decompressed().observed(observer)
            }
            // These variants already yield decompressed data.
            other => other,
        }
    }
}

/// Whether the headers declare a gzip-compressed body.
pub fn is_gzip(headers: &HeaderMap) -> bool {
    let encoding = crate::protocol::header_values::first(headers, &header::CONTENT_ENCODING);
    encoding.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"gzip"))
}

impl Body for BackendBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            BackendBody::Plain(inner) => {
                let frame = ready!(Pin::new(inner).poll_frame(cx));
                Poll::Ready(frame.map(|frame| frame.map_err(BodyError::Backend)))
            }
            BackendBody::Gzip(decoder) => decoder.poll(cx),
            BackendBody::Cached(bytes) => Poll::Ready(bytes.take().map(|it| Ok(Frame::data(it)))),
            BackendBody::Observed(observed) => {
                let (inner, observer) = &mut **observed;
                let frame = ready!(Pin::new(&mut *inner).poll_frame(cx));
                match &frame {
                    Some(Ok(frame)) => frame
                        .data_ref()
                        .into_iter()
                        .for_each(|it| observer.on_data(it)),
                    Some(Err(_)) => observer.on_end(false),
                    None => observer.on_end(true),
                }
                // Report the end now, because the body may not be polled again after its last frame.
                if matches!(frame, Some(Ok(_))) && inner.is_end_stream() {
                    observer.on_end(true);
                }
                Poll::Ready(frame)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            BackendBody::Plain(inner) => inner.is_end_stream(),
            BackendBody::Gzip(decoder) => decoder.state == GzipDecoderState::Done,
            BackendBody::Cached(bytes) => bytes.is_none(),
            BackendBody::Observed(observed) => observed.0.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            BackendBody::Plain(inner) => inner.size_hint(),
            BackendBody::Gzip(_) => SizeHint::default(),
            BackendBody::Cached(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64)
            }
            BackendBody::Observed(observed) => observed.0.size_hint(),
        }
    }
}

impl GzipDecoder {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        loop {
            ready!(self.budget.poll_proceed(cx));
            match self.next_chunk() {
                Ok(chunk) if chunk.is_empty() => {}
                Ok(chunk) => return Poll::Ready(Some(Ok(Frame::data(chunk)))),
                Err(error) => {
                    self.state = GzipDecoderState::Done;
                    return Poll::Ready(Some(Err(BodyError::Decompression(error))));
                }
            }
            if self.state == GzipDecoderState::Done {
                return Poll::Ready(None);
            }
            match ready!(Pin::new(&mut self.inner).poll_frame(cx)) {
                Some(Ok(frame)) => self.compressed = frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return Poll::Ready(Some(Err(BodyError::Backend(error)))),
                None => {
                    let is_empty = self.state == GzipDecoderState::Empty;
                    self.state = GzipDecoderState::Done;
                    if let Err(error) = self.decoder.try_finish()
                        && !is_empty
                    {
                        return Poll::Ready(Some(Err(BodyError::Decompression(error))));
                    }
                }
            }
        }
    }

    /// Returns the next decompressed data that is available without reading from the backend.
    fn next_chunk(&mut self) -> io::Result<Bytes> {
        if !self.compressed.is_empty() {
            self.state = GzipDecoderState::Decoding;
        }
        let chunk = decompress_step(&mut self.decoder, &mut self.compressed)?;
        self.budget.consume(chunk.len());
        Ok(chunk)
    }
}

/// Decodes the beginning of `compressed`. The output may be a thousand times larger, and a client that does not read retains it
/// outside the buffer budget, so this stops at the first output. Each `write` yields at most the decoder's own buffer of 32 KiB.
fn decompress_step(
    decoder: &mut MultiGzDecoder<Vec<u8>>,
    compressed: &mut Bytes,
) -> io::Result<Bytes> {
    while !compressed.is_empty() && decoder.get_ref().is_empty() {
        match decoder.write(compressed)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            consumed => compressed.advance(consumed),
        }
        if compressed.is_empty() {
            // Without a flush, the decoder would hold back a stream's latest event until the next one arrives.
            decoder.flush()?;
        }
    }
    Ok(std::mem::take(decoder.get_mut()).into())
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, write::GzEncoder};

    use super::*;

    #[test]
    fn highly_compressed_members_are_decoded_in_small_chunks() {
        let plain = b"0,".repeat(3_000_000);
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&plain).unwrap();
        let mut compressed = Bytes::from(encoder.finish().unwrap().repeat(2));
        let (mut decoder, mut decoded) = (MultiGzDecoder::new(Vec::new()), Vec::new());
        while !compressed.is_empty() {
            let chunk = decompress_step(&mut decoder, &mut compressed).unwrap();
            assert!(chunk.len() <= 128 * 1024, "{}", chunk.len());
            decoded.extend_from_slice(&chunk);
        }
        assert!(decoded == plain.repeat(2));
    }
}
