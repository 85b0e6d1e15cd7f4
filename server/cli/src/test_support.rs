//! Fixtures and a mock manager for unit tests.

use std::sync::mpsc::{Receiver, channel};

use krakend_api as api;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::{client::ApiClient, options::ClientOptions};

/// Parses a whitespace-separated command line into `T`.
pub fn parse_args<T: clap::Args>(line: &str) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("m").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(line.split_whitespace())?)
}

pub fn node(id: &str, name: &str, state: &str) -> api::Node {
    serde_json::from_value(json!({
        "id": id, "name": name, "fleet": "default", "state": state, "state_since": "t",
        "gateway_address": "a", "gossip_address": "g", "gateway": "embedded",
        "gateway_version": "1", "version": "1", "joined_at": "t", "ready": true, "holds_seat": true,
        "recent_requests_per_s": [],
    }))
    .expect("a node")
}

pub fn rules() -> api::RolloutRules {
    api::RolloutRules {
        has_canary: true,
        max_unavailable: 1,
        verify_s: 300,
        on_failure: api::OnFailure::RollBack,
        approval: false,
        node_deadline_s: 120,
        when_quiet: api::WhenQuiet::Wait,
    }
}

/// Returns a sample summary: rollout 7 of fleet `edge`, from v1 to v2.
pub fn summary(phase: api::RolloutPhase, actions: &[api::RolloutAction]) -> api::RolloutSummary {
    api::RolloutSummary {
        awaits_review: false,
        reviewed_by: None,
        changes: Vec::new(),
        blocking_nodes: Vec::new(),
        not_judged: false,
        notes: Vec::new(),
        unconfirmed_nodes: Vec::new(),
        id: 7,
        fleet: "edge".into(),
        change: api::RolloutChange::Version,
        version: 2,
        from_version: 1,
        gateway: None,
        author: "maria".into(),
        phase,
        message: "its sentence".into(),
        reason: None,
        started_at: "t".into(),
        ended_at: None,
        watched_until: None,
        nodes: 3,
        nodes_switched: 1,
        actions: actions.into(),
    }
}

/// Returns the rollout of [`summary`] with three batches of one node, of which only the canary has switched.
pub fn staged(phase: api::RolloutPhase) -> api::StagedRollout {
    let batch = |name: &str, step| api::RolloutBatch {
        nodes: vec![api::RolloutNode {
            id: name.into(),
            name: name.into(),
            node_state: api::NodeState::Active,
            step,
            ordered_at: None,
            took_ms: None,
            refusal: None,
        }],
        passed: false,
        comparison: None,
    };
    api::StagedRollout {
        expected: Vec::new(),
        judge: api::JudgeSettings::default(),
        summary: summary(phase, &[]),
        rules: rules(),
        urgent: None,
        batch: 0,
        verifying_until: None,
        batches: vec![
            batch("a", api::RolloutStep::Applied),
            batch("b", api::RolloutStep::Pending),
            batch("c", api::RolloutStep::Pending),
        ],
    }
}

/// Starts a mock manager that sends `responses` in order. Returns a client for it, and a receiver of each request's first line.
pub async fn mock_manager(responses: Vec<(&'static str, String)>) -> (ApiClient, Receiver<String>) {
    recording_manager(responses, |request| {
        request.lines().next().unwrap_or_default().to_owned()
    })
    .await
}

/// Like [`mock_manager`], but the receiver gets what `record` makes of each request.
pub async fn recording_manager(
    responses: Vec<(&'static str, String)>,
    record: fn(&str) -> String,
) -> (ApiClient, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let (sender, requests) = channel();
    tokio::spawn(async move {
        for (status, body) in responses {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut request = [0; 4096];
            let length = stream.read(&mut request).await.expect("a request");
            let request = String::from_utf8_lossy(&request[..length]);
            let _ = sender.send(record(&request));
            let length = body.len();
            let response = format!(
                "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
            );
            stream.write_all(response.as_bytes()).await.expect("sent");
        }
    });
    let profiles = tempfile::NamedTempFile::new().expect("no profiles");
    let client = ApiClient::new(&ClientOptions {
        server: vec![format!("http://{address}")],
        token: Some("t".into()),
        config: Some(profiles.path().into()),
        ..ClientOptions::default()
    });
    (client.expect("a client"), requests)
}
