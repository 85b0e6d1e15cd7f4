//! Sends a fixed list of requests to both gateways, for hand-written configurations.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::backend::RecordingBackend;
use crate::compare::{OutcomeDiff, RequestOutcome};
use crate::gateways::{self, BACKEND, EmbeddedGateway, KrakendProcess};
use crate::responses::MockResponse;
use crate::run::send_to_both;
use crate::tokens;
use crate::wire::RawRequest;

pub fn request(method: &str, target: &str, body: &str) -> RawRequest {
    RawRequest {
        method: method.to_owned(),
        target: target.to_owned(),
        headers: vec![
            ("Origin".to_owned(), "http://a.test".to_owned()),
            ("User-Agent".to_owned(), "bot".to_owned()),
        ],
        body: body.to_owned(),
    }
}

/// Returns the outcomes of the engine and of KrakenD for each request, or an empty list if no KrakenD is installed. Panics if
/// either gateway fails to start.
pub async fn outcomes(
    mut document: Value,
    requests: &[RawRequest],
) -> Vec<(RequestOutcome, RequestOutcome)> {
    let Some(binary) = gateways::find_krakend() else {
        return Vec::new();
    };
    (document["version"], document["host"]) = (json!(3), json!([BACKEND]));
    let backend = RecordingBackend::with_responder(Arc::new(|backend_request, _| {
        match backend_request.target.as_str() {
            tokens::JWKS_PATH => MockResponse::json(tokens::jwks()),
            _ => MockResponse::json(r#"{"name": "Ada", "secret": "s"}"#.to_owned()),
        }
    }))
    .await;
    let text = document.to_string();
    let ours = EmbeddedGateway::start(&text, backend.ours.address).unwrap();
    let theirs = KrakendProcess::start(&binary, &text, backend.theirs.address)
        .await
        .unwrap();
    let mut outcomes = Vec::new();
    for request in requests {
        outcomes.push(send_to_both(&backend, &ours, &theirs, request).await);
    }
    outcomes
}

/// Fails unless both gateways respond alike, and call their backends alike.
pub async fn assert_matches_krakend(document: Value, requests: &[RawRequest]) {
    let outcomes = outcomes(document, requests).await.into_iter().zip(requests);
    let differences = outcomes.map(|((ours, theirs), request)| OutcomeDiff {
        request: request.clone(),
        endpoint: json!({}),
        ours,
        theirs,
    });
    let differences = differences.filter(|it| it.ours != it.theirs && !it.mismatches().is_empty());
    let differences: Vec<_> = differences
        .map(|it| format!("{:?}\n{it}", it.mismatches()))
        .collect();
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}
