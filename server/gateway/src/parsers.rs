//! The internal parsers, for the fuzz targets in `server/tools/fuzz`.

use bytes::Bytes;

pub use crate::protocol::http1::{BodyDecoder, end_of_head, parse_request, parse_response};
pub use crate::server::{HeadTranscoder, TranscodeStep};

use crate::base::json::{JsonShape, LazyJson};
use crate::config::{BackendEncoding, OutputEncoding};
use crate::exchange::GatewayBody;
use crate::exchange::encoding::{decode, render};

/// Parses JSON, and serialises it as a client would receive it. `None` if it is invalid.
pub fn rewrite_json(text: &Bytes) -> Option<Bytes> {
    LazyJson::parse(text).ok().map(|it| it.to_bytes())
}

/// A backend's body, decoded and written for a client; `None` if it is invalid or too deep.
pub fn convert(text: &Bytes, from: BackendEncoding, to: OutputEncoding) -> Option<GatewayBody> {
    let data = decode::data(from, false, text).ok()?;
    let fits = JsonShape::measure(&data.to_bytes()).depth <= render::MAX_MARKUP_DEPTH;
    fits.then(|| render::data(to, data, None).into_body())
}
