//! HTTPS on the port of the web interface: the operator's certificate, read anew when its files change, or one that the
//! group's authority signs.

use std::{
    path::Path,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use anyhow::Context;
use krakend_proto::connection_limit::ConnectionLimiter;
use krakend_storage::write_atomic;
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    sync::{Semaphore, mpsc},
};
use tokio_rustls::TlsAcceptor;

use super::{
    Api,
    stall::{Arrived, Wire},
    threads::Dealt,
};
use crate::{clock, exit::WrongSettings, settings::Https, trust::WebAuthority};

/// Files and the group's authority are looked at so often.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// A made certificate is made anew when the clock says so much more or less: long before it ends, and after the clock was set.
const REMAKE_EVERY_MS: u64 = 24 * 3_600_000;
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// Handshakes at a time, on each thread.
const MAX_HANDSHAKES: usize = 512;
/// First byte of a TLS handshake.
const HANDSHAKE: u8 = 22;
/// Beside the data: the authorities of made certificates, for `--ca-file`.
const CA_FILE: &str = "https-ca.pem";

/// What the port shows, exchanged while it runs.
#[derive(Debug)]
pub struct Certificates {
    current: RwLock<Arc<ServerConfig>>,
}

impl Certificates {
    fn current(&self) -> Arc<ServerConfig> {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, config: ServerConfig) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
    }
}

/// Certificate and key as text.
#[derive(PartialEq)]
struct Material {
    chain_pem: String,
    key_pem: zeroize::Zeroizing<String>,
}

/// The certificate to be shown, looked after from now on.
///
/// # Errors
/// The files cannot be read or used: settings that are wrong.
pub fn certificates(api: &Arc<Api>) -> anyhow::Result<Arc<Certificates>> {
    let material = read(api)?;
    let config = configure(&material).map_err(|error| WrongSettings(error.to_string()))?;
    let certificates = Arc::new(Certificates {
        current: RwLock::new(Arc::new(config)),
    });
    tokio::spawn(keep(api.clone(), certificates.clone(), material));
    Ok(certificates)
}

/// A thread's connections after their handshakes.
pub(super) fn start(
    api: &Arc<Api>,
    (dealt, guests): (Dealt, ConnectionLimiter),
    certificates: Arc<Certificates>,
) -> mpsc::Receiver<Arrived> {
    let (ready, taken) = mpsc::channel(64);
    tokio::spawn(accept(api.clone(), (dealt, guests), certificates, ready));
    taken
}

fn read(api: &Api) -> anyhow::Result<Material> {
    match &api.settings.https {
        Https::Files { certificate, key } => {
            let text = |what: &str, path: &Path| {
                krakend_settings::read_text(path)
                    .map_err(|error| WrongSettings(format!("{what} {}: {error}", path.display())))
            };
            Ok(Material {
                chain_pem: text("https_certificate_file", certificate)?,
                key_pem: text("https_key_file", key)?.into(),
            })
        }
        Https::Made | Https::Off => make(api),
    }
}

/// A certificate for the names by which this manager is reached.
fn make(api: &Api) -> anyhow::Result<Material> {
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
    let (secret, group) = (&ring.in_use().secret, &ring.in_use().authority);
    let path = settings.data_dir.join(CA_FILE);
    let trusted = std::fs::read_to_string(&path).unwrap_or_default();
    let life = (now_ms(api), api.trust.not_after_ms());
    let web = WebAuthority::derive(secret, group)?.issue(group, &names, life, &trusted)?;
    if trusted != web.ca_pem {
        write_atomic(&path, web.ca_pem.as_bytes())?;
    }
    Ok(Material {
        chain_pem: web.leaf.chain_pem,
        key_pem: web.leaf.key_pem,
    })
}

fn now_ms(api: &Api) -> u64 {
    clock::decide_ms(&api.group.stale().state)
}

fn configure(material: &Material) -> anyhow::Result<ServerConfig> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(material.chain_pem.as_bytes())
        .collect::<Result<_, _>>()
        .context("https_certificate_file is not a PEM certificate")?;
    anyhow::ensure!(
        !chain.is_empty(),
        "https_certificate_file has no certificate"
    );
    let key = PrivateKeyDer::from_pem_slice(material.key_pem.as_bytes())
        .context("https_key_file has no private key in PEM")?;
    let mut config = ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .context("https_certificate_file and https_key_file do not match")?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// What is wrong with new files is said once, and the old certificate stays.
async fn keep(api: Arc<Api>, certificates: Arc<Certificates>, mut shown: Material) {
    let mut made_ms = now_ms(&api);
    let mut authority = api.trust.ring().in_use().id;
    let mut complaint = String::new();
    loop {
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            () = api.stop.cancelled() => return,
        }
        let in_use = api.trust.ring().in_use().id;
        let files = matches!(api.settings.https, Https::Files { .. });
        if !files && in_use == authority && now_ms(&api).abs_diff(made_ms) < REMAKE_EVERY_MS {
            continue;
        }
        let renewed = read(&api).and_then(|material| {
            if material == shown {
                return Ok(None);
            }
            Ok(Some((configure(&material)?, material)))
        });
        match renewed {
            Ok(None) => complaint.clear(),
            Ok(Some((config, material))) => {
                certificates.set(config);
                (shown, authority, made_ms) = (material, in_use, now_ms(&api));
                complaint.clear();
                tracing::info!("reloaded the HTTPS certificate");
            }
            Err(error) => {
                let text = format!("{error:#}");
                if text != complaint {
                    tracing::error!("keeping the current HTTPS certificate: {text}");
                    complaint = text;
                }
            }
        }
    }
}

async fn accept(
    api: Arc<Api>,
    (mut dealt, guests): (Dealt, ConnectionLimiter),
    certificates: Arc<Certificates>,
    ready: mpsc::Sender<Arrived>,
) {
    let places = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    loop {
        let (stream, address) = tokio::select! {
            accepted = dealt.accept() => accepted,
            () = api.stop.cancelled() => return,
        };
        let (acceptor, ready) = (TlsAcceptor::from(certificates.current()), ready.clone());
        let (guest, places) = (guests.admit(), places.clone());
        tokio::spawn(async move {
            let securing = tokio::time::timeout(HANDSHAKE_WITHIN, secure(stream, acceptor, places));
            let wire = tokio::select! {
                wire = securing => wire.ok().flatten(),
                () = guest.evicted() => None,
            };
            if let Some(wire) = wire {
                // Nobody takes it when the manager stops.
                let _ = ready.send((wire, address, guest)).await;
            }
        });
    }
}

/// A caller who speaks plain HTTP is told so, in words.
async fn secure(
    mut stream: TcpStream,
    acceptor: TlsAcceptor,
    places: Arc<Semaphore>,
) -> Option<Wire> {
    let _ = stream.set_nodelay(true);
    let mut first = [0];
    if stream.peek(&mut first).await.ok()? == 0 {
        return None;
    }
    if first[0] != HANDSHAKE {
        const WORDS: &str = "this port speaks HTTPS: use https://\n";
        let answer = format!(
            "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{WORDS}",
            WORDS.len()
        );
        let _ = stream.write_all(answer.as_bytes()).await;
        let _ = stream.shutdown().await;
        return None;
    }
    let _place = places.acquire().await.ok()?;
    let stream = acceptor.accept(stream).await.ok()?;
    Some(Wire::Tls(Box::new(stream)))
}
