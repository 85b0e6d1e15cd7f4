//! The internal parsers, for the fuzz targets in `server/fuzz`.

use bytes::Bytes;

pub use crate::http1::{Length, end_of_head, read_request, read_response};

use crate::config::{Encoding, OutputEncoding};
use crate::engine::{Body, decode_body, render};
use crate::json::{Json, Shape};

/// JSON as a client gets it; `None` if it is invalid.
pub fn rewrite_json(text: &Bytes) -> Option<Bytes> {
    Json::read(text).ok().map(|it| it.to_bytes())
}

/// A backend's body, decoded and written for a client; `None` if it is invalid or too deep.
pub fn convert(text: &Bytes, from: Encoding, to: OutputEncoding) -> Option<Body> {
    let data = decode_body(from, false, text).ok()?;
    let fits = Shape::of(&data.to_bytes()).depth <= render::MAX_MARKUP_DEPTH;
    fits.then(|| render::data(to, data, None).into_body())
}
