//! A TCP load balancer in front of the managers' node ports.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Result;
use rand::seq::IteratorRandom;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

const NODE_PORT: u16 = 7000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends each connection to a random one of its enabled managers. It checks nobody's health.
#[derive(Debug)]
pub struct Balancer {
    pub address: SocketAddr,
    enabled: watch::Sender<BTreeSet<usize>>,
    _task: AbortOnDropHandle<()>,
}

impl Balancer {
    pub async fn start(listen: Ipv4Addr, managers: Vec<Ipv4Addr>) -> Result<Self> {
        let listener = TcpListener::bind((listen, 0)).await?;
        let address = listener.local_addr()?;
        let (enabled, updates) = watch::channel((0..managers.len()).collect::<BTreeSet<_>>());
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let chosen = updates.borrow().iter().copied().choose(&mut rand::rng());
                if let Some(manager) = chosen {
                    tokio::spawn(forward(client, manager, managers[manager], updates.clone()));
                }
            }
        });
        Ok(Self {
            address,
            enabled,
            _task: AbortOnDropHandle::new(task),
        })
    }

    /// Closes the connections to all other managers.
    pub fn enable(&self, managers: BTreeSet<usize>) {
        self.enabled.send_replace(managers);
    }
}

async fn forward(
    mut client: TcpStream,
    manager: usize,
    ip: Ipv4Addr,
    mut enabled: watch::Receiver<BTreeSet<usize>>,
) -> Result<()> {
    let mut server =
        tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((ip, NODE_PORT))).await??;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::select! {
        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
        _ = enabled.wait_for(|enabled| !enabled.contains(&manager)) => {}
    }
    Ok(())
}
