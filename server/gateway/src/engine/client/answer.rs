//! A backend's answer as it comes, unpacked where the gateway had asked for gzip.

use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::write::MultiGzDecoder;
use http::{HeaderMap, header};
use hyper::body::{Body, Frame, SizeHint};

use super::line::Answering;
use super::outgoing::Outgoing;
use crate::engine::body::BodyError;
use crate::server::UpgradedConnection;

/// What is unpacked at a time: what comes out may be a thousand times larger.
const PIECE_BYTES: usize = 4 * 1024;

/// The body of a backend's answer.
#[derive(Debug)]
pub enum AnswerBody {
    Plain(Answering<Outgoing>),
    Packed(Box<Unpacking>),
    /// From a cache.
    Kept(Option<Bytes>),
    /// Somebody else hears it as well.
    Heard(Box<(AnswerBody, Box<dyn Listener>)>),
}

/// Hears an answer's body go by.
pub trait Listener: std::fmt::Debug + Send + Sync {
    fn add(&mut self, data: &Bytes);
    /// Whether it is whole; also told more than once.
    fn end(&mut self, is_whole: bool);
}

#[derive(Debug)]
pub struct Unpacking {
    inner: Answering<Outgoing>,
    /// Read and not unpacked yet.
    packed: Bytes,
    decoder: MultiGzDecoder<Vec<u8>>,
    state: State,
}

#[derive(Debug, PartialEq, Eq)]
enum State {
    /// Nothing has come yet. Nothing at all is an empty body, as with Go.
    Empty,
    Unpacking,
    Done,
}

impl AnswerBody {
    pub fn packed(inner: Answering<Outgoing>) -> Self {
        AnswerBody::Packed(Box::new(Unpacking {
            inner,
            packed: Bytes::new(),
            decoder: MultiGzDecoder::new(Vec::new()),
            state: State::Empty,
        }))
    }

    pub fn heard(self, listener: Box<dyn Listener>) -> Self {
        AnswerBody::Heard(Box::new((self, listener)))
    }

    /// The connection, if the backend has switched protocols.
    pub fn into_upgraded(self) -> Option<UpgradedConnection> {
        match self {
            AnswerBody::Plain(inner) => inner.into_upgraded(),
            AnswerBody::Heard(heard) => heard.0.into_upgraded(),
            AnswerBody::Packed(_) | AnswerBody::Kept(_) => None,
        }
    }

    /// Unpacks it in any case.
    pub fn unpacked(self) -> Self {
        match self {
            AnswerBody::Plain(inner) => AnswerBody::packed(inner),
            AnswerBody::Heard(heard) => {
                let (inner, listener) = *heard;
                inner.unpacked().heard(listener)
            }
            // What was packed is not any more.
            other => other,
        }
    }
}

/// Whether headers say that their body is packed.
pub fn is_packed(headers: &HeaderMap) -> bool {
    let encoding = headers.get(header::CONTENT_ENCODING);
    encoding.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"gzip"))
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            AnswerBody::Plain(inner) => {
                let frame = ready!(Pin::new(inner).poll_frame(cx));
                Poll::Ready(frame.map(|frame| frame.map_err(BodyError::Backend)))
            }
            AnswerBody::Packed(unpacking) => unpacking.poll(cx),
            AnswerBody::Kept(bytes) => Poll::Ready(bytes.take().map(|it| Ok(Frame::data(it)))),
            AnswerBody::Heard(heard) => {
                let (inner, listener) = &mut **heard;
                let frame = ready!(Pin::new(&mut *inner).poll_frame(cx));
                match &frame {
                    Some(Ok(frame)) => frame.data_ref().into_iter().for_each(|it| listener.add(it)),
                    Some(Err(_)) => listener.end(false),
                    None => listener.end(true),
                }
                // Nobody may ask again after the last frame.
                if matches!(frame, Some(Ok(_))) && inner.is_end_stream() {
                    listener.end(true);
                }
                Poll::Ready(frame)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            AnswerBody::Plain(inner) => inner.is_end_stream(),
            AnswerBody::Packed(unpacking) => unpacking.state == State::Done,
            AnswerBody::Kept(bytes) => bytes.is_none(),
            AnswerBody::Heard(heard) => heard.0.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            AnswerBody::Plain(inner) => inner.size_hint(),
            AnswerBody::Packed(_) => SizeHint::default(),
            AnswerBody::Kept(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64)
            }
            AnswerBody::Heard(heard) => heard.0.size_hint(),
        }
    }
}

impl Unpacking {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        loop {
            match self.next_piece() {
                Ok(piece) if piece.is_empty() => {}
                Ok(piece) => return Poll::Ready(Some(Ok(Frame::data(piece)))),
                Err(error) => {
                    self.state = State::Done;
                    return Poll::Ready(Some(Err(BodyError::Packed(error))));
                }
            }
            if self.state == State::Done {
                return Poll::Ready(None);
            }
            match ready!(Pin::new(&mut self.inner).poll_frame(cx)) {
                Some(Ok(frame)) => self.packed = frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return Poll::Ready(Some(Err(BodyError::Backend(error)))),
                None => {
                    let is_empty = self.state == State::Empty;
                    self.state = State::Done;
                    if let Err(error) = self.decoder.try_finish()
                        && !is_empty
                    {
                        return Poll::Ready(Some(Err(BodyError::Packed(error))));
                    }
                }
            }
        }
    }

    /// What can be had without reading more.
    fn next_piece(&mut self) -> io::Result<Bytes> {
        while !self.packed.is_empty() && self.decoder.get_ref().is_empty() {
            let piece = self.packed.split_to(self.packed.len().min(PIECE_BYTES));
            self.state = State::Unpacking;
            self.decoder.write_all(&piece)?;
            // The decoder would hold a stream's latest event back until the next one.
            self.decoder.flush()?;
        }
        Ok(std::mem::take(self.decoder.get_mut()).into())
    }
}
