//! Compares the gateways over whole connections: keep-alive, pipelining, unusual framing, and backends that misbehave.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::gateways::{self, BACKEND, EmbeddedGateway, KrakendProcess};

const CONNECTION_COUNT: u64 = 150;

/// Each path, the backend's raw response to it, and whether the backend then closes the connection.
const BACKEND_RESPONSES: [(&str, &str, bool); 13] = [
    (
        "plain",
        "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n{\"a\":1}",
        false,
    ),
    (
        "chunked",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3;x\r\n{\"a\r\n4\r\n\":2}\r\n0\r\n\r\n",
        false,
    ),
    ("until-close", "HTTP/1.0 200 OK\r\n\r\n{\"a\":3}", true),
    (
        "closing",
        "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 7\r\n\r\n{\"a\":4}",
        true,
    ),
    (
        "early-hints",
        "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n{\"a\":5}",
        false,
    ),
    (
        "bare-newlines",
        "HTTP/1.1 200\nContent-Length: 7\n\n{\"a\":6}",
        false,
    ),
    (
        "no-content",
        "HTTP/1.1 204 No Content\r\nContent-Length: 7\r\n\r\n",
        false,
    ),
    ("silent", "", true),
    ("half-head", "HTTP/1.1 200 OK\r\nContent-Le", true),
    ("not-http", "SSH-2.0-OpenSSH\r\n\r\n", true),
    (
        "two-lengths",
        "HTTP/1.1 200 OK\r\nContent-Length: 7\r\nContent-Length: 8\r\n\r\n{\"a\":7}",
        true,
    ),
    (
        "bad-length",
        "HTTP/1.1 200 OK\r\nContent-Length: -7\r\n\r\n{\"a\":8}",
        true,
    ),
    (
        "bad-encoding",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n{\"a\":9}",
        true,
    ),
];

/// Ways to frame a POST body, each given as the bytes after the `Host` header. The endpoint's schema accepts only an object with
/// the member `a`.
const FRAMINGS: [&str; 12] = [
    "Content-Length: 7\r\n\r\n{\"a\":1}",
    "Content-Length: 007\r\nContent-Length: 007\r\n\r\n{\"a\":1}",
    "Content-Length: 7\n\n{\"a\":1}",
    "Content-Length: 2\r\n\r\n{}",
    "Content-Length: 7\r\n\r\n{\"a\":1}\r\n",
    "Transfer-Encoding: Chunked\r\n\r\n3;x=y\r\n{\"a\r\n04\r\n\":1}\r\n0\r\nX-Trailer: 1\r\n\r\n",
    "Content-Length: 7\r\nContent-Length: 8\r\n\r\n{\"a\":1}",
    "Content-Length: +7\r\n\r\n{\"a\":1}",
    "Content-Length : 7\r\n\r\n{\"a\":1}",
    "Transfer-Encoding: identity\r\n\r\n{\"a\":1}",
    "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    "Connection: close\r\nContent-Length: 7\r\n\r\n{\"a\":1}",
];

type BufferedConnection = BufReader<TcpStream>;

async fn read_line(connection: &mut BufferedConnection) -> Option<String> {
    let mut line = String::new();
    connection
        .read_line(&mut line)
        .await
        .ok()
        .filter(|it| *it > 0)?;
    Some(line.trim_end().to_owned())
}

async fn read_bytes(
    connection: &mut BufferedConnection,
    length: u64,
    into: &mut String,
) -> Option<()> {
    connection
        .take(length)
        .read_to_string(into)
        .await
        .ok()
        .map(drop)
}

/// Reads an HTTP/1 message. Returns a request's target or a response's status, and the body.
async fn read_message(connection: &mut BufferedConnection) -> Option<(String, String)> {
    let target_or_status = read_line(connection).await?.split(' ').nth(1)?.to_owned();
    let (mut length, mut is_chunked, mut body) = (None, false, String::new());
    while let Some(line) = read_line(connection).await.filter(|it| !it.is_empty()) {
        let line = line.to_lowercase();
        length = line
            .strip_prefix("content-length: ")
            .and_then(|it| it.parse().ok())
            .or(length);
        if line == "connection: close"
            && target_or_status.starts_with(|it: char| it.is_ascii_digit())
        {
            length = length.or(Some(u64::MAX));
        }
        is_chunked |= line == "transfer-encoding: chunked";
    }
    while is_chunked {
        let size = u64::from_str_radix(&read_line(connection).await?, 16).ok()?;
        read_bytes(connection, size, &mut body).await?;
        read_line(connection).await?;
        is_chunked = size > 0;
    }
    read_bytes(connection, length.unwrap_or(0), &mut body).await?;
    Some((target_or_status, body))
}

async fn misbehaving_backend() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut connection = BufReader::new(stream);
                while let Some((path, _)) = read_message(&mut connection).await {
                    let (_, response, closes) = BACKEND_RESPONSES
                        .iter()
                        .find(|it| it.0 == &path[1..])
                        .unwrap();
                    if connection.write_all(response.as_bytes()).await.is_err() || *closes {
                        return;
                    }
                }
            });
        }
    });
    address
}

fn random_requests(rng: &mut StdRng) -> Vec<String> {
    let count = rng.random_range(2..8);
    let requests = (0..count).map(|_| {
        let (path, endpoint) = (
            BACKEND_RESPONSES.choose(rng).unwrap().0,
            ["json", "raw"].choose(rng).unwrap(),
        );
        match rng.random_range(0..8) {
            0..3 => format!(
                "POST /checked HTTP/1.1\r\nHost: x\r\n{}",
                FRAMINGS.choose(rng).unwrap()
            ),
            3 => format!("GET /json/{path} HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"),
            _ => format!("GET /{endpoint}/{path} HTTP/1.1\r\nHost: x\r\n\r\n"),
        }
    });
    requests.collect()
}

/// Sends the requests on one connection, and returns the status and body of each response until the connection closes.
async fn send_requests(
    address: SocketAddr,
    requests: &[String],
    is_pipelined: bool,
) -> Vec<(String, String)> {
    let mut connection = BufReader::new(TcpStream::connect(address).await.unwrap());
    if is_pipelined {
        connection
            .write_all(requests.concat().as_bytes())
            .await
            .unwrap();
    }
    let mut responses = Vec::new();
    for request in requests {
        if !is_pipelined && connection.write_all(request.as_bytes()).await.is_err() {
            break;
        }
        let reading = tokio::time::timeout(Duration::from_secs(30), read_message(&mut connection));
        let Some(response) = reading.await.expect("a response or the end") else {
            break;
        };
        // Strip the reason that Go appends to the body of some 400 responses.
        let (status, body) = response;
        let body = body.split(": ").next().unwrap_or_default().to_owned();
        responses.push((status, body));
    }
    responses
}

async fn start(binary: &Path) -> (EmbeddedGateway, KrakendProcess) {
    let backend = json!([{"url_pattern": "/{name}"}]);
    let endpoints = json!([
        {"endpoint": "/json/{name}", "backend": backend},
        {"endpoint": "/raw/{name}", "output_encoding": "no-op", "backend": backend},
        {"endpoint": "/checked", "method": "POST", "backend": [{"url_pattern": "/plain"}], "extra_config": {"validation/json-schema": {"required": ["a"]}}},
    ]);
    let document =
        json!({"version": 3, "timeout": "20s", "host": [BACKEND], "endpoints": endpoints})
            .to_string();
    let address = misbehaving_backend().await;
    (
        EmbeddedGateway::start(&document, address).unwrap(),
        KrakendProcess::start(binary, &document, address)
            .await
            .unwrap(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn both_respond_alike_on_kept_and_pipelined_connections_whatever_the_backend_does() {
    let Some(binary) = gateways::find_krakend() else {
        return;
    };
    let (ours, theirs) = start(&binary).await;
    for seed in 0..CONNECTION_COUNT {
        let (requests, is_pipelined) = (
            random_requests(&mut StdRng::seed_from_u64(seed)),
            seed % 2 == 0,
        );
        let expected = send_requests(theirs.address, &requests, is_pipelined).await;
        assert_eq!(
            send_requests(ours.address(), &requests, is_pipelined).await,
            expected,
            "seed {seed}: {requests:#?}"
        );
    }
}
