use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io::Read, time::Duration};

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use flate2::read::GzDecoder;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::{client::legacy::Client as Http, rt::TokioExecutor};
use krakend_api::Problem;
use krakend_connect::HttpsConnector;
use krakend_settings::{read_token, strip_whitespace};

use super::{
    Client,
    profile::{Target, Token},
    refused::Refused,
};

const DEFAULT_TOKEN_FILE: &str = "/var/lib/krakend-cluster-manager/admin-token";
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
const MAX_ANSWER: usize = 64 << 20;
const MAX_PROBLEM: usize = 1 << 20;

/// Asks managers over HTTP, the next one when one does not answer.
pub struct ApiClient {
    servers: Vec<String>,
    /// The index of the server that responded last. It is tried first, so that a frozen one costs a command only one timeout.
    preferred: AtomicUsize,
    token: String,
    http: Http<HttpsConnector, Full<Bytes>>,
}

/// A request to the API.
pub struct Ask {
    pub method: Method,
    pub path: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
    /// For the whole answer.
    pub within: Duration,
    /// A POST that changes nothing.
    pub only_reads: bool,
}

impl Default for Ask {
    fn default() -> Self {
        Self {
            method: Method::GET,
            path: String::new(),
            headers: Vec::new(),
            body: Vec::new(),
            within: ANSWER_WITHIN,
            only_reads: false,
        }
    }
}

impl Ask {
    /// A POST with a JSON body, done once however often it is sent.
    pub fn post(path: impl Into<String>, body: &serde_json::Value) -> Self {
        Self {
            method: Method::POST,
            path: path.into(),
            headers: vec![
                ("content-type", "application/json".into()),
                ("idempotency-key", uuid::Uuid::new_v4().to_string()),
            ],
            body: body.to_string().into_bytes(),
            ..Self::default()
        }
    }

    /// With a key, where it changes something and has none: the next manager is asked when an answer is lost, and must not do
    /// it again.
    fn keyed(mut self) -> Self {
        const KEY: &str = "idempotency-key";
        let has_one = self.headers.iter().any(|(name, _)| *name == KEY);
        if self.method != Method::GET && !has_one {
            let key = uuid::Uuid::new_v4().to_string();
            self.headers.push((KEY, key));
        }
        self
    }
}

/// No manager answered.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unreachable(pub String);

impl ApiClient {
    pub fn new(options: &Client) -> anyhow::Result<Self> {
        let target = Target::of(options)?;
        for server in &target.servers {
            if !server.starts_with("http://") && !server.starts_with("https://") {
                bail!("--server {server}: write http://HOST:PORT or https://HOST:PORT");
            }
        }
        let connector = HttpsConnector::new(target.ca_file.as_deref(), "--ca-file")?;
        Ok(Self {
            token: token(target.token)?,
            servers: target.servers,
            preferred: AtomicUsize::new(0),
            http: Http::builder(TokioExecutor::new()).build(connector),
        })
    }

    /// So that it can be kept out of what is written.
    pub fn token(&self) -> &str {
        &self.token
    }

    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// The same for one server only.
    pub fn only(&self, server: &str) -> Self {
        Self {
            servers: vec![server.to_owned()],
            preferred: AtomicUsize::new(0),
            token: self.token.clone(),
            http: self.http.clone(),
        }
    }

    /// The same for the first server that answers: for what each manager has of its own.
    pub async fn first(&self) -> anyhow::Result<Self> {
        let ask = Ask {
            path: "/livez".into(),
            ..Ask::default()
        };
        let mut failed = Vec::new();
        for (_, server) in self.in_order() {
            match self.ask_one(server, &ask).await {
                Ok(_) => return Ok(self.only(server)),
                Err(reason) => failed.push(reason),
            }
        }
        Err(unreachable(&failed))
    }

    /// The answer's body; a problem becomes an error that says what and what to do.
    pub async fn ask(&self, ask: Ask) -> anyhow::Result<Vec<u8>> {
        self.ask_any(&ask.keyed()).await.map(|(_, body)| body)
    }

    pub async fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let ask = Ask {
            path: path.into(),
            ..Ask::default()
        };
        let body = self.ask(ask).await?;
        serde_json::from_slice(&body).with_context(|| format!("reading the answer of {path}"))
    }

    /// Each server once with its index, beginning with the preferred one.
    fn in_order(&self) -> impl Iterator<Item = (usize, &String)> {
        let servers = self.servers.iter().enumerate().cycle();
        let first = self.preferred.load(Ordering::Relaxed);
        servers.skip(first).take(self.servers.len())
    }

    async fn ask_any(&self, ask: &Ask) -> anyhow::Result<(StatusCode, Vec<u8>)> {
        let mut failed = Vec::new();
        for (index, server) in self.in_order() {
            let response = self.ask_one(server, ask).await;
            if response.is_ok() {
                self.preferred.store(index, Ordering::Relaxed);
            }
            match response {
                Ok((status, body)) if status.is_success() => return Ok((status, body)),
                // Another one may know a leader, or not be stopping.
                Ok((status, body)) if tries_next(status, &body) => {
                    failed.push(format!("{server}: {}", Refused::read(status, &body)));
                }
                Ok((status, body)) => return Err(Refused::read(status, &body).into()),
                Err(reason) => failed.push(reason),
            }
        }
        Err(unreachable(&failed))
    }

    /// Begins to read what is got, which may be long; the body is the caller's to read.
    pub async fn open(&self, ask: &Ask) -> anyhow::Result<http::Response<Incoming>> {
        let mut failed = Vec::new();
        for (_, server) in self.in_order() {
            let mut request = self.request(server, Method::GET, &ask.path)?;
            for (name, value) in &ask.headers {
                request = request.header(*name, value);
            }
            let request = self.http.request(request.body(Full::default())?);
            match tokio::time::timeout(ask.within, request).await {
                Ok(Ok(answer)) if answer.status().is_success() => return Ok(answer),
                Ok(Ok(answer)) => {
                    let status = answer.status();
                    let body = Limited::new(answer.into_body(), MAX_PROBLEM);
                    let body = body
                        .collect()
                        .await
                        .map(http_body_util::Collected::to_bytes);
                    let body = body.unwrap_or_default();
                    if !tries_next(status, &body) {
                        return Err(Refused::read(status, &body).into());
                    }
                    failed.push(format!("{server}: {}", Refused::read(status, &body)));
                }
                Ok(Err(error)) => failed.push(silent(server, &error)),
                Err(_) => failed.push(late(server, ask)),
            }
        }
        Err(unreachable(&failed))
    }

    fn request(
        &self,
        server: &str,
        method: Method,
        path: &str,
    ) -> anyhow::Result<http::request::Builder> {
        let uri = format!("{}{path}", server.trim_end_matches('/'));
        let uri: http::Uri = uri
            .parse()
            .with_context(|| format!("--server {server}: write http://HOST:PORT"))?;
        let request = Request::builder().method(method).uri(uri);
        Ok(request.header("authorization", format!("Bearer {}", self.token)))
    }

    /// The status and body of an answer, or why there is none.
    async fn ask_one(&self, server: &str, ask: &Ask) -> Result<(StatusCode, Vec<u8>), String> {
        let request = self.request(server, ask.method.clone(), &ask.path);
        let mut request = request.map_err(|error| error.to_string())?;
        for (name, value) in &ask.headers {
            request = request.header(*name, value);
        }
        let request = request.header("accept-encoding", "gzip");
        let body = Full::new(Bytes::from(ask.body.clone()));
        let request = request.body(body).map_err(|error| error.to_string())?;
        let answer = async {
            let response = self.http.request(request).await;
            let response = response.map_err(|error| silent(server, &error))?;
            let status = response.status();
            let packed = response.headers().contains_key("content-encoding");
            let body = Limited::new(response.into_body(), MAX_ANSWER).collect();
            let body = body.await;
            let body =
                body.map_err(|error| format!("{server}: the response was cut off: {error}"))?;
            let body = body.to_bytes();
            let body = match packed {
                true => unpacked(&body).map_err(|error| format!("{server}: {error}"))?,
                false => body.to_vec(),
            };
            Ok((status, body))
        };
        let answer = tokio::time::timeout(ask.within, answer).await;
        answer.unwrap_or_else(|_| Err(late(server, ask)))
    }
}

/// Whether another manager may give a better answer. A write that may have happened is not sent again without its key.
fn tries_next(status: StatusCode, body: &[u8]) -> bool {
    let problem = serde_json::from_slice::<Problem>(body).unwrap_or_default();
    // 504 without that is a read: its manager hears no leader, though there may be one.
    let elsewhere = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];
    elsewhere.contains(&status) && !problem.indeterminate
}

fn silent(server: &str, error: &hyper_util::client::legacy::Error) -> String {
    let mut reason = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(deeper) = source {
        reason = deeper.to_string();
        source = deeper.source();
    }
    format!("{server} does not answer: {reason}")
}

fn late(server: &str, ask: &Ask) -> String {
    let changes = match ask.only_reads || ask.method == Method::GET {
        true => "nothing was changed",
        false => "a write may or may not have happened",
    };
    let within = ask.within.as_secs();
    format!("{server} did not answer within {within} s; {changes}")
}

fn unreachable(failed: &[String]) -> anyhow::Error {
    let mut text = failed.join("\n");
    // Whoever answered was the right one.
    if failed.iter().all(|it| it.contains(" does not answer: ")) {
        text.push_str("\nName managers with --server, KRAKEND_CM_SERVER or a profile");
    }
    Unreachable(text).into()
}

fn token(named: Option<Token>) -> anyhow::Result<String> {
    let path = match named {
        Some(Token::Text(token)) => return Ok(token.trim().into()),
        Some(Token::File(path)) => path,
        None => DEFAULT_TOKEN_FILE.into(),
    };
    let token = read_token(&path).map_err(|error| match error.is_missing() {
        true => anyhow!(
            "{error}: name the file with the token by --token-file, KRAKEND_CM_TOKEN_FILE or a profile"
        ),
        false => anyhow!("the token {error}"),
    })?;
    if let Some(warning) = &token.warning {
        krakend_log::print_stderr!("warning: {warning}");
    }
    Ok(strip_whitespace(&token.text).to_string())
}

/// An answer as it was before a manager compressed it.
fn unpacked(packed: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    let decoder = GzDecoder::new(packed);
    decoder.take(MAX_ANSWER as u64).read_to_end(&mut plain)?;
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{Compression, write::GzEncoder};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
        sync::mpsc::{UnboundedSender, unbounded_channel},
    };

    use super::*;

    #[test]
    fn who_only_reads_is_not_told_of_a_write() {
        let told = |method: Method, only_reads| {
            let ask = Ask {
                method,
                only_reads,
                ..Ask::default()
            };
            late("http://a:1", &ask)
        };
        assert!(told(Method::POST, false).ends_with("a write may or may not have happened"));
        for only_asks in [told(Method::POST, true), told(Method::GET, false)] {
            assert!(only_asks.ends_with("nothing was changed"), "{only_asks}");
        }
    }

    /// A manager that gives everybody the same answer.
    async fn manager(status: &'static str, body: impl Into<Vec<u8>>) -> String {
        let body = body.into();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 4096];
                let _ = stream.read(&mut request).await;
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
        let options = Client {
            server,
            token: Some("t".into()),
            config: Some(profiles.into()),
            ..Client::default()
        };
        ApiClient::new(&options).expect("a client")
    }

    #[tokio::test]
    async fn a_compressed_answer_is_read() {
        let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
        packed.write_all(b"{\"a\": 1}").expect("packed");
        let packed = packed.finish().expect("packed");
        let server = manager("200 OK\r\ncontent-encoding: gzip", packed).await;
        let profiles = tempfile::NamedTempFile::new().expect("no profiles");
        let client = client(vec![server], profiles.path());
        let answer: serde_json::Value = client.get("/v1/nodes").await.expect("read");
        assert_eq!(answer["a"], 1);
    }

    #[tokio::test]
    async fn a_manager_that_cannot_answer_now_is_passed_over_also_for_long_answers() {
        const STOPPING: &str =
            r#"{"type": "urn:x:stopping", "title": "", "status": 503, "detail": "it stops"}"#;
        let stopping = manager("503 Service Unavailable", STOPPING).await;
        let good = manager("200 OK", "a snapshot").await;
        let profiles = tempfile::NamedTempFile::new().expect("no profiles");
        let client = client(vec![stopping.clone(), good], profiles.path());
        let ask = Ask {
            path: "/v1/snapshot".into(),
            ..Ask::default()
        };
        let answer = client.open(&ask).await.expect("opened");
        let body = answer.into_body().collect().await.expect("read");
        assert_eq!(body.to_bytes(), "a snapshot");
        let alone = client.only(&stopping).open(&ask).await;
        let error = alone.expect_err("nobody else").to_string();
        assert!(error.contains("it stops"), "{error}");
    }

    /// A manager that passes on what it is asked, and gives this answer.
    async fn listener(heard: UnboundedSender<String>, answer: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 4096];
                let length = stream.read(&mut request).await.unwrap_or(0);
                let _ = heard.send(String::from_utf8_lossy(&request[..length]).into_owned());
                let _ = stream.write_all(answer.as_bytes()).await;
            }
        });
        format!("http://{address}")
    }

    #[tokio::test]
    async fn a_change_whose_answer_is_lost_goes_to_the_next_manager_under_the_same_key() {
        let (heard, mut requests) = unbounded_channel();
        let done = "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
        let servers = vec![
            listener(heard.clone(), "").await,
            listener(heard, done).await,
        ];
        let profiles = tempfile::NamedTempFile::new().expect("no profiles");
        let ask = Ask {
            method: Method::DELETE,
            path: "/v1/fleets/a".into(),
            ..Ask::default()
        };
        let answer = client(servers, profiles.path()).ask(ask).await;
        answer.expect("the second answers");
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
        let (heard, mut requests) = unbounded_channel();
        let servers = vec![listener(heard, "").await, manager("200 OK", "1").await];
        let profiles = tempfile::NamedTempFile::new().expect("no profiles");
        let client = client(servers, profiles.path());
        for _ in 0..3 {
            assert_eq!(client.get::<u8>("/v1/status").await.expect("read"), 1);
        }
        assert!(requests.try_recv().is_ok() && requests.try_recv().is_err());
    }
}
