//! Sends a client's request, as a program or a browser would.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, CONTENT_TYPE,
    HOST, ORIGIN,
};
use http::{HeaderMap, HeaderName, Request, response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

use crate::suite::Client;

const TOKEN_KEY: &[u8] = b"the-key-of-the-suite-of-edits-01";
const SIMPLE_METHODS: [&str; 3] = ["GET", "HEAD", "POST"];
/// A browser sets these itself, or sends them without a preflight.
const SAFE_HEADERS: [&str; 7] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "content-language",
    "cookie",
    "referer",
    "user-agent",
];

/// Returns the number of requests that reached the gateway. Each `instance` of a client has its own address.
pub async fn visit(client: &Client, instance: usize, gateway: SocketAddr) -> Result<u64> {
    let (method, target) = client
        .request
        .split_once(' ')
        .context("a method and a path")?;
    let headers = headers_of(client)?;
    let start = |method: &str| {
        let mut request = Request::builder().method(method).uri(target);
        if let Some(origin) = &client.origin {
            request = request.header(ORIGIN, origin);
        }
        let address = format!("192.0.2.{}", instance + 1);
        request
            .header(HOST, "api.example")
            .header("x-forwarded-for", address)
    };
    let mut unsafe_names = Vec::from_iter(headers.keys().map(HeaderName::as_str));
    unsafe_names.retain(|name| !SAFE_HEADERS.contains(name));
    unsafe_names.sort_unstable();
    let is_simple = SIMPLE_METHODS.contains(&method) && unsafe_names.is_empty();
    let mut requests = 1;
    if let Some(origin) = client.origin.as_ref().filter(|_| !is_simple) {
        let mut preflight = start("OPTIONS").header(ACCESS_CONTROL_REQUEST_METHOD, method);
        if !unsafe_names.is_empty() {
            preflight = preflight.header(ACCESS_CONTROL_REQUEST_HEADERS, unsafe_names.join(","));
        }
        let response = send(preflight.body(Full::default())?, gateway).await?;
        let allows = |header, name: &str| lists(&response.headers, header, name);
        let is_accepted = response.status.is_success()
            && allows(ACCESS_CONTROL_ALLOW_ORIGIN, origin)
            && (SIMPLE_METHODS.contains(&method) || allows(ACCESS_CONTROL_ALLOW_METHODS, method))
            && unsafe_names
                .iter()
                .all(|name| allows(ACCESS_CONTROL_ALLOW_HEADERS, name));
        if !is_accepted {
            return Ok(requests);
        }
        requests += 1;
    }
    let body = client
        .body
        .as_ref()
        .map(Value::to_string)
        .unwrap_or_default();
    let mut request = start(method).body(Full::from(body))?;
    request.headers_mut().extend(headers);
    send(request, gateway).await?;
    Ok(requests)
}

fn headers_of(client: &Client) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    if client.body.is_some() {
        headers.insert(CONTENT_TYPE, "application/json".parse()?);
    }
    if let Some(claims) = &client.claims {
        headers.insert(AUTHORIZATION, format!("Bearer {}", token(claims)?).parse()?);
    }
    for (name, value) in &client.headers {
        headers.insert(name.parse::<HeaderName>()?, value.parse()?);
    }
    Ok(headers)
}

fn token(claims: &Value) -> Result<String> {
    let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"HS256","kid":"main","typ":"JWT"}"#);
    let message = format!("{header}.{}", URL_SAFE_NO_PAD.encode(claims.to_string()));
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(TOKEN_KEY)?;
    mac.update(message.as_bytes());
    let signature = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
    Ok(format!("{message}.{signature}"))
}

fn lists(headers: &HeaderMap, header: HeaderName, name: &str) -> bool {
    let values = headers.get_all(header).into_iter();
    let mut items = values.flat_map(|value| value.to_str().unwrap_or_default().split(','));
    items.any(|item| item == "*" || item.trim().eq_ignore_ascii_case(name))
}

async fn send(request: Request<Full<Bytes>>, gateway: SocketAddr) -> Result<response::Parts> {
    let stream = TcpStream::connect(gateway).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    // A response that is cut off is counted by the gateway.
    let _ = body.collect().await;
    Ok(head)
}
