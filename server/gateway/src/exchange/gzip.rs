//! Compresses responses for clients that accept gzip.

use std::io::Write as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, Response};
use hyper::body::{Body as _, Frame};

use super::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::base::memory_budget::MemoryReservation;
use crate::base::yield_budget::YieldBudget;
use crate::config::GzipProfile;
use crate::protocol::content_coding;
use crate::protocol::header_values::{first_text, has_token, is_event_stream, items};
use crate::upstream::client::BodyError;

/// A smaller body is not compressed, because it fits into one packet anyway.
const MIN_BYTES: u64 = 1_024;
/// The number of input bytes that are compressed before the task yields to other requests.
const SLICE_BYTES: usize = 4 * 1024;
/// Compressed data is sent in frames of at least this size, unless the backend pauses.
const FRAME_BYTES: usize = 32 * 1024;
/// The memory for the window and the tables of one encoder.
const ENCODER_BYTES: usize = 320 * 1024;
/// The media subtypes that are compressed in addition to `text/*`. Images, archives and the like are compressed already.
const TEXT_SUBTYPES: [&str; 6] = [
    "json",
    "xml",
    "yaml",
    "javascript",
    "graphql",
    "x-www-form-urlencoded",
];

struct GzipLayer {
    level: Compression,
    next: NextResponder,
}

/// Wraps a body, and compresses it as it is polled.
#[derive(Debug)]
pub struct GzipBody {
    pub inner: GatewayBody,
    /// `None` once the gzip trailer has been emitted.
    encoder: Option<GzEncoder<Vec<u8>>>,
    uncompressed: Bytes,
    /// Whether the encoder holds input that the client cannot decode yet.
    is_unflushed: bool,
    budget: YieldBudget<SLICE_BYTES>,
    _memory: MemoryReservation,
}

pub fn wrap(profile: Option<GzipProfile>, next: NextResponder) -> NextResponder {
    let level = match profile {
        None => return next,
        Some(GzipProfile::Speed) => Compression::fast(),
        Some(GzipProfile::Balanced) => Compression::new(4),
        Some(GzipProfile::Compression) => Compression::best(),
    };
    Arc::new(GzipLayer { level, next })
}

impl Responder for GzipLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let is_accepted =
            request.parts.method != Method::HEAD && accepts_gzip(&request.parts.headers);
        let responding = self.next.respond(request);
        responding
            .map(move |response| self.compress(response, is_accepted))
            .boxed()
    }
}

impl GzipLayer {
    fn compress(
        &self,
        mut response: Response<GatewayBody>,
        is_accepted: bool,
    ) -> Response<GatewayBody> {
        if !is_compressible(&response) {
            return response;
        }
        let headers = response.headers_mut();
        if !has_token(headers, header::VARY, "accept-encoding") {
            headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        // Without memory to spare for an encoder, the response goes out as it is.
        let mut memory = MemoryReservation::default();
        if !is_accepted
            || !memory.has_spare_room(ENCODER_BYTES)
            || memory.grow_to(ENCODER_BYTES).is_err()
        {
            return response;
        }
        content_coding::mark_compressed(headers);
        response.map(|body| {
            body.compressed(|inner| GzipBody {
                inner,
                encoder: Some(GzEncoder::new(Vec::new(), self.level)),
                uncompressed: Bytes::new(),
                is_unflushed: false,
                budget: YieldBudget::default(),
                _memory: memory,
            })
        })
    }
}

/// Whether `Accept-Encoding` allows gzip. By RFC 9110, section 12.5.3, an entry for `gzip` takes precedence over `*`, and a
/// weight of zero means not acceptable.
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepts = |coding: &str| {
        items(headers, header::ACCEPT_ENCODING, b',').find_map(|item| {
            let mut parts = str::from_utf8(item).ok()?.split(';').map(str::trim);
            parts.next().filter(|it| it.eq_ignore_ascii_case(coding))?;
            let weight = parts.find_map(|it| it.strip_prefix(['q', 'Q'])?.strip_prefix('='));
            Some(weight.is_none_or(|it| it.parse::<f32>().is_ok_and(|it| it > 0.0)))
        })
    };
    accepts("gzip").or_else(|| accepts("*")).unwrap_or(false)
}

fn is_compressible(response: &Response<GatewayBody>) -> bool {
    let (headers, status) = (response.headers(), response.status().as_u16());
    let has_full_body = status >= 200 && !matches!(status, 204 | 206 | 304);
    let is_large = response
        .body()
        .size_hint()
        .exact()
        .is_none_or(|it| it >= MIN_BYTES);
    let is_text = || {
        let content_type = first_text(headers, header::CONTENT_TYPE).to_ascii_lowercase();
        let media_type = content_type.split(';').next().unwrap_or_default().trim();
        media_type.starts_with("text/") || TEXT_SUBTYPES.iter().any(|it| media_type.ends_with(it))
    };
    has_full_body
        && is_large
        && is_text()
        && !is_event_stream(headers)
        && !headers.contains_key(header::CONTENT_ENCODING)
        && !has_token(headers, header::CACHE_CONTROL, "no-transform")
}

impl GzipBody {
    pub fn is_end_stream(&self) -> bool {
        self.encoder.is_none()
    }

    pub fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        while let Some(encoder) = &mut self.encoder {
            ready!(self.budget.poll_proceed(cx));
            if !self.uncompressed.is_empty() {
                let slice = self
                    .uncompressed
                    .split_to(self.uncompressed.len().min(SLICE_BYTES));
                encoder.write_all(&slice).map_err(BodyError::Compression)?;
                self.is_unflushed = true;
                self.budget.consume(slice.len());
            } else {
                match Pin::new(&mut self.inner).poll_frame(cx)? {
                    Poll::Ready(Some(frame)) => {
                        self.uncompressed = frame.into_data().unwrap_or_default()
                    }
                    Poll::Ready(None) => return Poll::Ready(self.finish()),
                    // Flush while waiting, so that the data of a slowly streaming backend is not delayed in the encoder.
                    Poll::Pending if std::mem::take(&mut self.is_unflushed) => {
                        encoder.flush().map_err(BodyError::Compression)?;
                        return Poll::Ready(Some(Ok(Frame::data(
                            std::mem::take(encoder.get_mut()).into(),
                        ))));
                    }
                    Poll::Pending => return Poll::Pending,
                }
            }
            if encoder.get_ref().len() >= FRAME_BYTES {
                return Poll::Ready(Some(Ok(Frame::data(
                    std::mem::take(encoder.get_mut()).into(),
                ))));
            }
        }
        Poll::Ready(None)
    }

    fn finish(&mut self) -> Option<Result<Frame<Bytes>, BodyError>> {
        let rest = self
            .encoder
            .take()?
            .finish()
            .map_err(BodyError::Compression);
        Some(rest.map(|it| Frame::data(it.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weight_of_zero_refuses_gzip() {
        for (accepted, expected) in [
            ("br, GZIP ; q=0.5", true),
            ("*", true),
            ("gzip;q=0, *", false),
            ("*;q=0.0", false),
            ("identity", false),
            ("", false),
        ] {
            let headers = HeaderMap::from_iter([(
                header::ACCEPT_ENCODING,
                HeaderValue::from_static(accepted),
            )]);
            assert_eq!(accepts_gzip(&headers), expected, "{accepted}");
        }
    }
}
