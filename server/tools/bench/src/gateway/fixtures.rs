//! The backends, documents and keys that the rows share.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result};
use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use bytes::Bytes;
use serde_json::{Value, json};

use super::GatewayArguments;
use super::keys::{HS256_KEY, RsaIdentity};
use super::servers::process_spec;
use crate::process::{MemberProcesses, free_ports, loopback};

/// The documents that nginx serves, by their names and numbers of items.
const CATALOGUES: [(&str, usize); 3] = [("1k", 5), ("20k", 98), ("1m", 4_800)];

pub struct Fixtures {
    pub dir: PathBuf,
    pub nginx: SocketAddr,
    /// Reads a whole request before it responds, which nginx does not. It is also the collector of spans.
    pub sink: SocketAddr,
    pub exported_bytes: Arc<AtomicUsize>,
    pub rsa: RsaIdentity,
    pub hs256_token: String,
    _nginx: MemberProcesses,
}

impl Fixtures {
    pub async fn start(arguments: &GatewayArguments) -> Result<Self> {
        std::fs::create_dir_all(arguments.dir.join("nginx/temp"))?;
        let dir = arguments.dir.canonicalize()?;
        for (name, items) in CATALOGUES {
            std::fs::write(
                dir.join(format!("{name}.json")),
                catalogue(items).to_string(),
            )?;
        }
        let rsa = RsaIdentity::generate(&dir)?;
        let hs256 = json!({"kty": "oct", "kid": "bench", "alg": "HS256", "k": HS256_KEY});
        std::fs::write(
            dir.join("keys.json"),
            json!({"keys": [hs256, rsa.jwk]}).to_string(),
        )?;

        let nginx = loopback(*free_ports(1)?.first().context("a port")?);
        let file = dir.join("nginx/nginx.conf");
        std::fs::write(&file, nginx_config(&dir.display().to_string(), nginx))?;
        let flags = vec![
            "-p".into(),
            dir.display().to_string(),
            "-c".into(),
            file.display().to_string(),
        ];
        let mut process = MemberProcesses::new(vec![process_spec(
            "nginx",
            &arguments.nginx,
            flags,
            dir.join("nginx/log"),
        )]);
        process.start_all()?;
        super::load::wait_for_port(nginx).await?;
        let exported_bytes = Arc::default();
        Ok(Self {
            sink: start_sink(Arc::clone(&exported_bytes)).await?,
            exported_bytes,
            dir,
            nginx,
            rsa,
            hs256_token: super::bare_proxy::sign_token(HS256_KEY)?,
            _nginx: process,
        })
    }
}

fn nginx_config(dir: &str, address: SocketAddr) -> String {
    let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {dir}/nginx/temp/{kind};"))
        .join("\n");
    let records = records();
    format!(
        "daemon off;
master_process off;
pid {dir}/nginx/pid;
error_log {dir}/nginx/error.log;
events {{ worker_connections 16000; multi_accept on; }}
http {{
{temp_paths}
access_log off;
keepalive_requests 100000000;
open_file_cache max=9;
default_type application/json;
server {{
listen {address} backlog=8192;
root {dir};
location ~ \\.json$ {{ }}
location = /1m.json {{ sendfile on; }}
location / {{ return 200 '{records}'; }}
}}
}}
"
    )
}

async fn start_sink(exported_bytes: Arc<AtomicUsize>) -> Result<SocketAddr> {
    let response = Bytes::from(catalogue(5).to_string());
    let store = async move |_: Bytes| ([("content-type", "application/json")], response);
    let collect = async move |spans: Bytes| {
        exported_bytes.fetch_add(spans.len(), Ordering::Relaxed);
        ([("content-type", "application/x-protobuf")], "")
    };
    let routes = axum::Router::new()
        .route("/1k.json", post(store))
        .route("/v1/traces", post(collect))
        .layer(DefaultBodyLimit::disable());
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind(loopback(0))?;
    socket.set_nodelay(true)?;
    let listener = socket.listen(1_024)?;
    let address = listener.local_addr()?;
    // One thread, like nginx.
    let listener = listener.into_std()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            axum::serve(tokio::net::TcpListener::from_std(listener)?, routes).await
        })
    });
    Ok(address)
}

/// The response of the rows that name no size: a page of records, as from a typical API.
fn records() -> Value {
    let records: Vec<_> = (0..10)
        .map(|id| json!({"id": id, "name": format!("Record {id}"), "tags": ["one", "two"], "price": 10.5, "stock": {"here": 3, "there": 12}}))
        .collect();
    json!({"page": 1, "records": records, "total": 10})
}

/// Has escapes, text beyond ASCII, decimals and nesting. An item takes about 200 bytes.
fn catalogue(count: usize) -> Value {
    let items = (0..count).map(|index| {
        json!({
            "sku": format!("s{index:06}"),
            "name": format!("Café table \"{index}\" & chairs"),
            "price": index as f64 * 1.25,
            "in_stock": index % 3 > 0,
            "tags": ["home", "garden"],
            "seller": {"name": "A shop", "id": 1_000 + index},
            "url": format!("https://shop.example/items/{index}"),
            "note": null,
        })
    });
    json!({"total": count, "page": {"next": "abc", "internal": 1}, "debug": {"sql": "select"}, "items": Vec::from_iter(items)})
}
