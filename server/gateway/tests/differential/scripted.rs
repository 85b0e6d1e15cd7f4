//! Sends a fixed list of requests to both gateways, for documents that no generator makes.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::backend::Backend;
use crate::compare::{Difference, Outcome};
use crate::content::Answer;
use crate::run::both;
use crate::sides::{self, BACKEND, Ours, Theirs};
use crate::tokens;
use crate::wire::Sent;

pub fn request(method: &str, target: &str, body: &str) -> Sent {
    Sent {
        method: method.to_owned(),
        target: target.to_owned(),
        headers: vec![
            ("Origin".to_owned(), "http://a.test".to_owned()),
            ("User-Agent".to_owned(), "bot".to_owned()),
        ],
        body: body.to_owned(),
    }
}

/// What the engine and KrakenD make of each request, or nothing without a KrakenD. Both must start.
pub async fn outcomes(mut document: Value, requests: &[Sent]) -> Vec<(Outcome, Outcome)> {
    let Some(program) = sides::krakend() else {
        return Vec::new();
    };
    (document["version"], document["host"]) = (json!(3), json!([BACKEND]));
    let backend = Backend::answering(Arc::new(|asked, _| match asked.target.as_str() {
        tokens::PATH => Answer::json(tokens::keys()),
        _ => Answer::json(r#"{"name": "Ada", "secret": "s"}"#.to_owned()),
    }))
    .await;
    let text = document.to_string();
    let ours = Ours::start(&text, backend.ours.address).unwrap();
    let theirs = Theirs::start(&program, &text, backend.theirs.address)
        .await
        .unwrap();
    let mut outcomes = Vec::new();
    for sent in requests {
        outcomes.push(both(&backend, &ours, &theirs, sent).await);
    }
    outcomes
}

/// Fails unless both gateways respond alike, and call their backends alike.
pub async fn assert_alike(document: Value, requests: &[Sent]) {
    let outcomes = outcomes(document, requests).await.into_iter().zip(requests);
    let differences = outcomes.map(|((ours, theirs), sent)| Difference {
        sent: sent.clone(),
        endpoint: json!({}),
        ours,
        theirs,
    });
    let differences = differences.filter(|it| it.ours != it.theirs && !it.places().is_empty());
    let differences: Vec<_> = differences
        .map(|it| format!("{:?}\n{it}", it.places()))
        .collect();
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}
