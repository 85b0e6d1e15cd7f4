//! A minimal gateway that takes a token from a bucket in Redis for each request, as KrakenD Enterprise, Kong and APISIX do. It has a
//! pool of connections, and runs one script for each request.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::serve::ListenerExt as _;
use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{CLIENT_HEADER, LIMITS};

/// Takes the key, the tokens per second and the capacity, and returns 1 if a token was taken.
const TOKEN_BUCKET: &str = "
local time = redis.call('TIME')
local now, rate, capacity = time[1] + time[2] / 1e6, tonumber(ARGV[1]), tonumber(ARGV[2])
local bucket = redis.call('HMGET', KEYS[1], 'tokens', 'at')
local tokens = math.min(capacity, (bucket[1] or capacity) + (now - (bucket[2] or now)) * rate)
if tokens < 1 then return 0 end
redis.call('HSET', KEYS[1], 'tokens', tokens - 1, 'at', string.format('%.6f', now))
redis.call('EXPIRE', KEYS[1], math.ceil(capacity / rate) + 1)
return 1";

/// Of `redis-proxy`.
#[derive(Clone, Debug, Args)]
pub struct RedisProxyArguments {
    #[arg(long)]
    pub listen: SocketAddr,
    #[arg(long)]
    pub backend: SocketAddr,
    #[arg(long)]
    pub redis: SocketAddr,
}

struct RedisConnection(BufReader<TcpStream>);

struct RedisProxy {
    arguments: RedisProxyArguments,
    script_digest: String,
    idle_connections: Mutex<Vec<RedisConnection>>,
    backend: Client<HttpConnector, Empty<Bytes>>,
}

impl RedisConnection {
    async fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).await.context("reach Redis")?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Returns the reply, which must be an integer or one line of text.
    async fn call(&mut self, command: &[&str]) -> Result<String> {
        let items = command
            .iter()
            .map(|it| format!("${}\r\n{it}\r\n", it.len()));
        let request = format!("*{}\r\n{}", command.len(), String::from_iter(items));
        self.0.write_all(request.as_bytes()).await?;
        let line = self.read_line().await?;
        match line.split_at_checked(1) {
            Some((":", number)) => Ok(number.into()),
            Some(("$", _)) => self.read_line().await,
            _ => bail!("Redis replied {line:?}"),
        }
    }

    async fn read_line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        Ok(line.trim_end().into())
    }
}

impl RedisProxy {
    async fn respond(&self, endpoint: &str, client: &str) -> Result<(StatusCode, Bytes)> {
        if let Some(limit) = LIMITS.iter().find(|it| it.endpoint == endpoint) {
            let pool = || self.idle_connections.lock();
            let idle = pool().pop();
            let mut connection = match idle {
                Some(connection) => connection,
                None => RedisConnection::open(self.arguments.redis).await?,
            };
            let key = format!("{endpoint} {client}");
            let (rate, capacity) = (limit.per_second().to_string(), limit.requests.to_string());
            let command = ["EVALSHA", &self.script_digest, "1", &key, &rate, &capacity];
            let taken = connection.call(&command).await?;
            pool().push(connection);
            if taken == "0" {
                return Ok((StatusCode::TOO_MANY_REQUESTS, Bytes::new()));
            }
        }
        let url = format!("http://{}/", self.arguments.backend);
        let response = self.backend.get(url.parse()?).await?;
        Ok((response.status(), response.collect().await?.to_bytes()))
    }
}

async fn handle(
    State(proxy): State<Arc<RedisProxy>>,
    Path(endpoint): Path<String>,
    headers: HeaderMap,
) -> (StatusCode, Bytes) {
    let client = headers.get(CLIENT_HEADER).and_then(|it| it.to_str().ok());
    let response = proxy.respond(&endpoint, client.unwrap_or_default()).await;
    response.unwrap_or_else(|error| (StatusCode::BAD_GATEWAY, format!("{error:#}").into()))
}

/// Serves until the process is killed.
///
/// # Errors
/// Redis does not accept the script, or the port is in use.
pub async fn serve(arguments: &RedisProxyArguments) -> Result<()> {
    let mut connection = RedisConnection::open(arguments.redis).await?;
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let proxy = RedisProxy {
        arguments: arguments.clone(),
        script_digest: connection.call(&["SCRIPT", "LOAD", TOKEN_BUCKET]).await?,
        idle_connections: Mutex::default(),
        backend: Client::builder(TokioExecutor::new()).build(connector),
    };
    let router = axum::Router::new().route("/{endpoint}", get(handle));
    let listener = TcpListener::bind(arguments.listen).await?;
    let listener = listener.tap_io(|it| drop(it.set_nodelay(true)));
    Ok(axum::serve(listener, router.with_state(Arc::new(proxy))).await?)
}
