//! Tests the API client against mock managers.

use std::io::Write;

use flate2::{Compression, write::GzEncoder};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::mpsc::{UnboundedSender, unbounded_channel},
};

use super::*;

#[test]
fn the_timeout_of_a_read_only_request_does_not_mention_a_write() {
    let message = |method: Method, read_only| {
        let request = ApiRequest {
            method,
            read_only,
            ..ApiRequest::default()
        };
        format_timeout("http://a:1", &request)
    };
    assert!(message(Method::POST, false).ends_with("a write may or may not have happened"));
    for text in [message(Method::POST, true), message(Method::GET, false)] {
        assert!(text.ends_with("nothing was changed"), "{text}");
    }
}

/// Starts a mock manager that sends the same response to every request.
async fn mock_manager(status: &'static str, body: impl Into<Vec<u8>>) -> String {
    let body = body.into();
    mock_manager_with(move |_| (status, body.clone())).await
}

/// Starts a mock manager that derives each response's status and body from the request.
async fn mock_manager_with(
    respond: impl Fn(&[u8]) -> (&'static str, Vec<u8>) + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 4096];
            let _ = stream.read(&mut request).await;
            let (status, body) = respond(&request);
            let length = body.len();
            let head = format!(
                "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n"
            );
            let _ = stream.write_all(head.as_bytes()).await;
            let _ = stream.write_all(&body).await;
        }
    });
    format!("http://{address}")
}

fn client(server: Vec<String>, profiles: &std::path::Path) -> ApiClient {
    let options = ClientOptions {
        server,
        token: Some("t".into()),
        config: Some(profiles.into()),
        ..ClientOptions::default()
    };
    ApiClient::new(&options).expect("a client")
}

#[test]
fn a_password_in_an_address_is_refused_without_being_repeated() {
    let profiles = tempfile::NamedTempFile::new().expect("no profiles");
    let options = ClientOptions {
        server: vec!["u:hunter2@127.0.0.1:1".into()],
        config: Some(profiles.path().into()),
        ..ClientOptions::default()
    };
    let error = ApiClient::new(&options).err().expect("refused").to_string();
    assert!(error.contains("--token-file") && !error.contains("hunter2"));
}

#[tokio::test]
async fn only_an_older_managers_refusal_suggests_an_upgrade() {
    for (version, is_suggested) in [
        ("0.2.0", true),
        (env!("CARGO_PKG_VERSION"), false),
        ("0.100.0", false),
    ] {
        let server = mock_manager_with(move |request| {
            if !request.starts_with(b"GET /v1/openapi.json") {
                return ("400 Bad Request", "unknown field".into());
            }
            let description = serde_json::json!({"info": {"version": version}});
            ("200 OK", description.to_string().into())
        });
        let profiles = tempfile::NamedTempFile::new().expect("no profiles");
        let client = client(vec![server.await], profiles.path());
        let error = client.get::<serde_json::Value>("/v1/nodes").await;
        let error = error.expect_err("refused").to_string();
        let suggests = error.contains("upgrade the managers");
        assert_eq!(suggests, is_suggested, "{version}: {error}");
    }
}

#[tokio::test]
async fn https_to_a_plain_port_suggests_http() {
    let server = mock_manager("200 OK", "{}").await;
    let profiles = tempfile::NamedTempFile::new().expect("no profiles");
    let client = client(vec![server.replace("http:", "https:")], profiles.path());
    let error = client.get::<serde_json::Value>("/v1/nodes").await;
    let error = error.expect_err("no TLS").to_string();
    assert!(error.contains("speaks plain http://"), "{error}");
}

#[tokio::test]
async fn a_compressed_response_is_read() {
    let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
    compressed.write_all(b"{\"a\": 1}").expect("packed");
    let compressed = compressed.finish().expect("packed");
    let server = mock_manager("200 OK\r\ncontent-encoding: gzip", compressed).await;
    let profiles = tempfile::NamedTempFile::new().expect("no profiles");
    let client = client(vec![server], profiles.path());
    let response: serde_json::Value = client.get("/v1/nodes").await.expect("read");
    assert_eq!(response["a"], 1);
}

#[tokio::test]
async fn a_streaming_request_fails_over_from_an_unavailable_manager() {
    const STOPPING: &str =
        r#"{"type": "urn:x:stopping", "title": "", "status": 503, "detail": "it stops"}"#;
    let stopping = mock_manager("503 Service Unavailable", STOPPING).await;
    let good = mock_manager("200 OK", "a snapshot").await;
    let profiles = tempfile::NamedTempFile::new().expect("no profiles");
    let client = client(vec![stopping.clone(), good], profiles.path());
    let request = ApiRequest {
        path: "/v1/snapshot".into(),
        ..ApiRequest::default()
    };
    let response = client.open_stream(&request).await.expect("opened");
    let body = response.into_body().collect().await.expect("read");
    assert_eq!(body.to_bytes(), "a snapshot");
    let result = client.pinned_to(&stopping).open_stream(&request).await;
    let error = result.expect_err("nobody else").to_string();
    assert!(error.contains("it stops"), "{error}");
}

/// Starts a mock manager that forwards each request to `sender` and replies with `response`.
async fn recording_manager(sender: UnboundedSender<String>, response: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 4096];
            let length = stream.read(&mut request).await.unwrap_or(0);
            let _ = sender.send(String::from_utf8_lossy(&request[..length]).into_owned());
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    format!("http://{address}")
}

#[tokio::test]
async fn a_change_whose_answer_is_lost_goes_to_the_next_manager_under_the_same_key() {
    let (sender, mut requests) = unbounded_channel();
    let done = "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
    let servers = vec![
        recording_manager(sender.clone(), "").await,
        recording_manager(sender, done).await,
    ];
    let profiles = tempfile::NamedTempFile::new().expect("no profiles");
    let request = ApiRequest {
        method: Method::DELETE,
        path: "/v1/fleets/a".into(),
        ..ApiRequest::default()
    };
    let response = client(servers, profiles.path()).request(request).await;
    response.expect("the second answers");
    let mut key = || {
        let request = requests.try_recv().expect("a request");
        let mut lines = request.lines();
        let line = lines.find(|it| it.starts_with("idempotency-key: "));
        line.expect("a key").to_owned()
    };
    assert_eq!(key(), key());
}

#[tokio::test]
async fn a_manager_that_gave_no_response_is_not_tried_first_again() {
    let (sender, mut requests) = unbounded_channel();
    let servers = vec![
        recording_manager(sender, "").await,
        mock_manager("200 OK", "1").await,
    ];
    let profiles = tempfile::NamedTempFile::new().expect("no profiles");
    let client = client(servers, profiles.path());
    for _ in 0..3 {
        assert_eq!(client.get::<u8>("/v1/status").await.expect("read"), 1);
    }
    assert!(requests.try_recv().is_ok() && requests.try_recv().is_err());
}
