//! A backend's answer as it comes, unpacked where the gateway had asked for gzip.

use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::write::MultiGzDecoder;
use http::{HeaderMap, header};
use hyper::body::{Body, Frame, SizeHint};

use super::connection::ResponseBody;
use super::outgoing::OutgoingBody;
use crate::engine::body::BodyError;
use crate::server::UpgradedConnection;

/// What is unpacked at a time: what comes out may be a thousand times larger.
const DECOMPRESS_CHUNK_BYTES: usize = 4 * 1024;

/// The body of a backend's answer.
#[derive(Debug)]
pub enum BackendBody {
    Plain(ResponseBody<OutgoingBody>),
    Gzip(Box<GzipDecoder>),
    /// From a cache.
    Cached(Option<Bytes>),
    /// Somebody else hears it as well.
    Observed(Box<(BackendBody, Box<dyn BodyObserver>)>),
}

/// Hears an answer's body go by.
pub trait BodyObserver: std::fmt::Debug + Send + Sync {
    fn on_data(&mut self, data: &Bytes);
    /// Whether it is whole; also told more than once.
    fn on_end(&mut self, is_complete: bool);
}

#[derive(Debug)]
pub struct GzipDecoder {
    inner: ResponseBody<OutgoingBody>,
    /// Read and not unpacked yet.
    compressed: Bytes,
    decoder: MultiGzDecoder<Vec<u8>>,
    state: GzipDecoderState,
}

#[derive(Debug, PartialEq, Eq)]
enum GzipDecoderState {
    /// Nothing has come yet. Nothing at all is an empty body, as with Go.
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

    /// Unpacks it in any case.
    pub fn decompressed(self) -> Self {
        match self {
            BackendBody::Plain(inner) => BackendBody::from_gzip(inner),
            BackendBody::Observed(observed) => {
                let (inner, observer) = *observed;
                inner.decompressed().observed(observer)
            }
            // What was packed is not any more.
            other => other,
        }
    }
}

/// Whether headers say that their body is packed.
pub fn is_gzip(headers: &HeaderMap) -> bool {
    let encoding = headers.get(header::CONTENT_ENCODING);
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
                // Nobody may ask again after the last frame.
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

    /// What can be had without reading more.
    fn next_chunk(&mut self) -> io::Result<Bytes> {
        while !self.compressed.is_empty() && self.decoder.get_ref().is_empty() {
            let chunk = self
                .compressed
                .split_to(self.compressed.len().min(DECOMPRESS_CHUNK_BYTES));
            self.state = GzipDecoderState::Decoding;
            self.decoder.write_all(&chunk)?;
            // The decoder would hold a stream's latest event back until the next one.
            self.decoder.flush()?;
        }
        Ok(std::mem::take(self.decoder.get_mut()).into())
    }
}
