//! An HTTP CONNECT proxy that stands for a site's firewall and its link: the test decides which managers it leads to, and how fast.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// `site:secret`, as a client sends it.
const AUTHORIZATION: &str = "Basic c2l0ZTpzZWNyZXQ=";

#[derive(Default)]
pub struct Link {
    /// The bytes a second towards the nodes; 0 for no limit.
    pub rate: AtomicUsize,
    pub downloaded_bytes: AtomicUsize,
    /// The same towards the managers.
    pub upload_rate: AtomicUsize,
    pub uploaded_bytes: AtomicUsize,
    pub tunnels: AtomicUsize,
}

pub struct SiteProxy {
    address: SocketAddr,
    allowed: watch::Sender<Vec<SocketAddr>>,
    pub link: Arc<Link>,
    _task: AbortOnDropHandle<()>,
}

impl SiteProxy {
    pub async fn start(allowed: Vec<SocketAddr>) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let (allowed, updates) = watch::channel(allowed);
        let link = Arc::new(Link::default());
        let shared = link.clone();
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(tunnel(client, updates.clone(), shared.clone()));
            }
        });
        Ok(Self {
            address,
            allowed,
            link,
            _task: AbortOnDropHandle::new(task),
        })
    }

    /// The settings of an embedded node behind this proxy.
    pub fn node_settings(&self) -> String {
        format!(
            "gateway: embedded\nmanager_proxy: http://site:secret@{}",
            self.address
        )
    }

    /// Closes the tunnels to all other addresses.
    pub fn allow(&self, addresses: Vec<SocketAddr>) {
        self.allowed.send_replace(addresses);
    }
}

async fn tunnel(
    client: TcpStream,
    mut allowed: watch::Receiver<Vec<SocketAddr>>,
    link: Arc<Link>,
) -> Result<()> {
    client.set_nodelay(true)?;
    let (reader, mut to_client) = client.into_split();
    let mut from_client = BufReader::new(reader);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(from_client.read_line(&mut head).await? > 0);
    }
    let target: SocketAddr = head.split(' ').nth(1).context("a target")?.parse()?;
    if !head.contains(AUTHORIZATION) || !allowed.borrow().contains(&target) {
        return Ok(to_client
            .write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n")
            .await?);
    }
    let server = TcpStream::connect(target).await?;
    server.set_nodelay(true)?;
    let (from_server, to_server) = server.into_split();
    to_client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    link.tunnels.fetch_add(1, Ordering::Relaxed);
    tokio::select! {
        result = copy_at_rate(from_server, to_client, &link.rate, &link.downloaded_bytes) => result,
        result = copy_at_rate(from_client, to_server, &link.upload_rate, &link.uploaded_bytes) => result,
        _ = allowed.wait_for(|allowed| !allowed.contains(&target)) => Ok(()),
    }
}

async fn copy_at_rate(
    mut source: impl AsyncRead + Unpin,
    mut destination: OwnedWriteHalf,
    rate: &AtomicUsize,
    copied_bytes: &AtomicUsize,
) -> Result<()> {
    let mut buffer = [0; 1_500];
    loop {
        let length = source.read(&mut buffer).await?;
        ensure!(length > 0, "closed");
        let rate = rate.load(Ordering::Relaxed);
        if rate > 0 {
            tokio::time::sleep(Duration::from_secs_f64(length as f64 / rate as f64)).await;
        }
        destination.write_all(&buffer[..length]).await?;
        copied_bytes.fetch_add(length, Ordering::Relaxed);
    }
}
