//! Load with a full TLS handshake for each request. wrk would resume its sessions.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::keys::RsaIdentity;
use super::load::{LoadMetrics, exchange};

pub async fn measure(
    address: SocketAddr,
    identity: &RsaIdentity,
    request: &str,
    clients: u32,
    duration: Duration,
) -> Result<LoadMetrics> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(identity.certificate.clone())?;
    let provider = Arc::new(krakend_connect::crypto_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    let connector = TlsConnector::from(Arc::new(config));
    let started = Instant::now();
    let client = async |_| {
        let mut times = Vec::new();
        while started.elapsed() < duration {
            let began = Instant::now();
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let stream = connector
                .connect(ServerName::try_from("localhost")?, stream)
                .await?;
            let response = exchange(stream, request).await?;
            ensure!(response.status == 200, "a request got {}", response.status);
            times.push(began.elapsed());
        }
        Ok(times)
    };
    let mut times = futures::future::try_join_all((0..clients).map(client))
        .await?
        .concat();
    times.sort();
    let percentile_ms = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1e3;
    Ok(LoadMetrics {
        requests: times.len() as u64,
        per_s: times.len() as f64 / started.elapsed().as_secs_f64(),
        p50_ms: percentile_ms(50),
        p99_ms: percentile_ms(99),
        ..LoadMetrics::default()
    })
}
