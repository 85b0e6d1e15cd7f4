//! Parses the precondition headers that name a publication's parent version.

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use krakend_domain::Digest;

use crate::http::{middleware::conditional, problem::ApiError};

/// Returns the parent version's digest. The first version needs `If-None-Match: *`, and every later one `If-Match: "<digest>"`.
pub fn parse_precondition(headers: &HeaderMap) -> Result<Option<Digest>, ApiError> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match (text(header::IF_MATCH), text(header::IF_NONE_MATCH)) {
        (None, Some("*")) => Ok(None),
        (Some(_), None) => parse_if_match(headers),
        (None, None) => Err(ApiError::new(
            StatusCode::PRECONDITION_REQUIRED,
            "precondition-required",
            "name the version that you started from: `If-Match` with the ETag of `GET /v1/fleets/{fleet}/versions`, or `If-None-Match: *` for a fleet's first version",
        )),
        _ => Err(ApiError::bad_request(
            "bad-precondition",
            "send either `If-Match: \"<digest>\"` or `If-None-Match: *`, not both",
        )),
    }
}

/// The version that `If-Match` names, if there is one.
pub fn parse_if_match(headers: &HeaderMap) -> Result<Option<Digest>, ApiError> {
    let given = headers.get(header::IF_MATCH).map(HeaderValue::to_str);
    let Some(etag) = given else { return Ok(None) };
    let invalid = |error: String| ApiError::bad_request("bad-if-match", error);
    let etag = etag.map_err(|error| invalid(format!("If-Match: {error}")))?;
    let digest = conditional::digest_from_etag(etag).parse().map(Some);
    digest
        .map_err(|error: krakend_domain::DigestError| invalid(format!("If-Match {etag}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_publication_without_a_precondition_is_refused_with_428() {
        let error = parse_precondition(&HeaderMap::new()).expect_err("refused");
        assert_eq!(error.0.status, 428);
        assert!(error.0.detail.contains("If-None-Match"));
    }
}
