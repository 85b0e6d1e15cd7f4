//! HTTPS for the API and the dashboard. It uses either the operator's certificate, which is reloaded when its files change, or
//! one issued by the group's CA. The port also accepts plain HTTP, which `middleware::plain_http` restricts.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::Context;
use krakend_storage::write_atomic;
use krakend_system::connection_limit::ConnectionLimiter;
use parking_lot::RwLock;
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tokio::{
    net::TcpStream,
    sync::{Semaphore, mpsc},
};
use tokio_rustls::TlsAcceptor;

use super::{
    listener::{AcceptedConnection, MaybeTlsStream},
    workers::WorkerListener,
};
use crate::{clock, exit::StartupSettingsError, http::ApiContext, settings::HttpsSettings};

/// How often the certificate files and the group's CA are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// A generated certificate is reissued when the clock has moved this far in either direction. That renews it long before it
/// expires, and also after the clock is reset.
const REISSUE_INTERVAL_MS: u64 = 24 * 3_600_000;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent TLS handshakes per thread.
const MAX_HANDSHAKES: usize = 512;
/// First byte of a TLS handshake.
const TLS_HANDSHAKE_BYTE: u8 = 22;
/// The file in the data directory that holds the CAs of generated certificates, for use with `--ca-file`.
const CA_FILE: &str = "https-ca.pem";

/// The listener's TLS configuration, which can be replaced while it is serving.
#[derive(Debug)]
pub struct ReloadableTlsConfig {
    current: RwLock<Arc<ServerConfig>>,
}

impl ReloadableTlsConfig {
    fn current(&self) -> Arc<ServerConfig> {
        self.current.read().clone()
    }

    fn set(&self, config: ServerConfig) {
        *self.current.write() = Arc::new(config);
    }
}

/// A certificate chain and its private key, in PEM.
#[derive(PartialEq)]
struct CertificatePem {
    chain_pem: String,
    key_pem: zeroize::Zeroizing<String>,
}

/// Loads the server certificate and spawns a task that keeps it up to date.
///
/// # Errors
/// Returns a settings error if the files cannot be read or used.
pub fn load_tls_config(api: &Arc<ApiContext>) -> anyhow::Result<Arc<ReloadableTlsConfig>> {
    let pem = load_certificate(api)?;
    let config =
        build_server_config(&pem).map_err(|error| StartupSettingsError(error.to_string()))?;
    let tls_config = Arc::new(ReloadableTlsConfig {
        current: RwLock::new(Arc::new(config)),
    });
    tokio::spawn(reload_loop(api.clone(), tls_config.clone(), pem));
    Ok(tls_config)
}

/// Spawns this thread's TLS acceptor. The returned channel yields connections that are plain, or whose handshake is complete.
pub fn spawn_acceptor(
    api: &Arc<ApiContext>,
    incoming: WorkerListener,
    limiter: ConnectionLimiter,
    tls_config: Arc<ReloadableTlsConfig>,
) -> mpsc::Receiver<AcceptedConnection> {
    let (sender, receiver) = mpsc::channel(64);
    tokio::spawn(accept_loop(
        api.clone(),
        incoming,
        limiter,
        tls_config,
        sender,
    ));
    receiver
}

fn load_certificate(api: &ApiContext) -> anyhow::Result<CertificatePem> {
    match &api.settings.https {
        HttpsSettings::Files { certificate, key } => {
            let text = |setting: &str, path: &Path| {
                krakend_settings::read_text(path).map_err(|error| {
                    StartupSettingsError(format!("{setting} {}: {error}", path.display()))
                })
            };
            Ok(CertificatePem {
                chain_pem: text("https_certificate_file", certificate)?,
                key_pem: text("https_key_file", key)?.into(),
            })
        }
        HttpsSettings::Unset | HttpsSettings::Auto | HttpsSettings::Off => issue_certificate(api),
    }
}

/// Issues a certificate for the host names and addresses by which this manager is reached.
fn issue_certificate(api: &ApiContext) -> anyhow::Result<CertificatePem> {
    let settings = &api.settings;
    let mut names = vec!["localhost".to_owned(), "127.0.0.1".into(), "::1".into()];
    let host = gethostname::gethostname().to_string_lossy().into_owned();
    let listen = settings.listen_http.rsplit_once(':').map(|(host, _)| host);
    for name in [Some(settings.advertise.as_str()), Some(&host), listen] {
        let name = name.unwrap_or_default().trim_matches(['[', ']']);
        if !name.is_empty() && !names.iter().any(|it| it == name) {
            names.push(name.into());
        }
    }
    let ring = api.trust.ring();
    let ca = &ring.in_use().https_ca;
    let leaf = ca.issue(&names, now_ms(api), api.trust.not_after_ms())?;
    let path = settings.data_dir.join(CA_FILE);
    if std::fs::read_to_string(&path).unwrap_or_default() != ca.certificate_pem() {
        write_atomic(&path, ca.certificate_pem().as_bytes())?;
    }
    Ok(CertificatePem {
        chain_pem: leaf.chain_pem + &successions_pem(api),
        key_pem: leaf.key_pem,
    })
}

/// The certificates with which tokens of earlier secrets verify the current CA.
fn successions_pem(api: &ApiContext) -> String {
    let in_use = api.trust.ring().in_use().id;
    api.group.inspect(|state| {
        let successions = state.ca_successions_to(in_use).into_iter();
        successions
            .map(|succession| succession.certificates_pem.as_str())
            .collect()
    })
}

fn now_ms(api: &ApiContext) -> u64 {
    clock::group_time_ms(&api.group.stale().state)
}

fn build_server_config(pem: &CertificatePem) -> anyhow::Result<ServerConfig> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(pem.chain_pem.as_bytes())
        .collect::<Result<_, _>>()
        .context("https_certificate_file is not a PEM certificate")?;
    anyhow::ensure!(
        !chain.is_empty(),
        "https_certificate_file has no certificate"
    );
    let key = PrivateKeyDer::from_pem_slice(pem.key_pem.as_bytes())
        .context("https_key_file has no private key in PEM")?;
    let provider = Arc::new(krakend_connect::crypto_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .context("https_certificate_file and https_key_file do not match")?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// Reloads or reissues the certificate when needed. If that fails, the error is logged once and the old certificate stays in use.
async fn reload_loop(
    api: Arc<ApiContext>,
    tls_config: Arc<ReloadableTlsConfig>,
    mut current: CertificatePem,
) {
    let mut issued_ms = now_ms(&api);
    let mut ca_secret_id = api.trust.ring().in_use().id;
    let mut last_error = String::new();
    let mut ring_changes = api.trust.subscribe();
    loop {
        tokio::select! {
            // New tokens pin the CA of a rotated secret at once.
            Ok(()) = ring_changes.changed() => {}
            () = tokio::time::sleep(RELOAD_INTERVAL) => {}
            () = api.stop.cancelled() => return,
        }
        let in_use = api.trust.ring().in_use().id;
        let uses_files = matches!(api.settings.https, HttpsSettings::Files { .. });
        if !uses_files
            && in_use == ca_secret_id
            && current.chain_pem.ends_with(&successions_pem(&api))
            && now_ms(&api).abs_diff(issued_ms) < REISSUE_INTERVAL_MS
        {
            continue;
        }
        let renewed = load_certificate(&api).and_then(|pem| {
            if pem == current {
                return Ok(None);
            }
            Ok(Some((build_server_config(&pem)?, pem)))
        });
        match renewed {
            Ok(None) => last_error.clear(),
            Ok(Some((config, pem))) => {
                tls_config.set(config);
                (current, ca_secret_id, issued_ms) = (pem, in_use, now_ms(&api));
                last_error.clear();
                tracing::info!("reloaded the HTTPS certificate");
            }
            Err(error) => {
                let text = format!("{error:#}");
                if text != last_error {
                    tracing::error!("keeping the current HTTPS certificate: {text}");
                    last_error = text;
                }
            }
        }
    }
}

async fn accept_loop(
    api: Arc<ApiContext>,
    mut incoming: WorkerListener,
    limiter: ConnectionLimiter,
    tls_config: Arc<ReloadableTlsConfig>,
    sender: mpsc::Sender<AcceptedConnection>,
) {
    let permits = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    loop {
        let (stream, address) = tokio::select! {
            accepted = incoming.accept() => accepted,
            () = api.stop.cancelled() => return,
        };
        let (acceptor, sender) = (TlsAcceptor::from(tls_config.current()), sender.clone());
        let (slot, permits) = (limiter.admit(), permits.clone());
        tokio::spawn(async move {
            let handshake =
                tokio::time::timeout(HANDSHAKE_TIMEOUT, tls_handshake(stream, acceptor, permits));
            let tls_stream = tokio::select! {
                tls_stream = handshake => tls_stream.ok().flatten(),
                () = slot.evicted() => None,
            };
            if let Some(tls_stream) = tls_stream {
                // The receiver is gone if the manager is shutting down.
                let _ = sender.send((tls_stream, address, slot)).await;
            }
        });
    }
}

/// Performs the TLS handshake, unless the client begins with plain HTTP.
async fn tls_handshake(
    stream: TcpStream,
    acceptor: TlsAcceptor,
    permits: Arc<Semaphore>,
) -> Option<MaybeTlsStream> {
    let _ = stream.set_nodelay(true);
    let mut first = [0];
    if stream.peek(&mut first).await.ok()? == 0 {
        return None;
    }
    if first[0] != TLS_HANDSHAKE_BYTE {
        return Some(MaybeTlsStream::Plain(stream));
    }
    let _permit = permits.acquire().await.ok()?;
    let stream = acceptor.accept(stream).await.ok()?;
    Some(MaybeTlsStream::Tls(Box::new(stream)))
}
