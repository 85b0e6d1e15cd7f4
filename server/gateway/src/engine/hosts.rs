//! The hosts of a backend, which take turns.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering},
};

use http::{Uri, uri::InvalidUri};
use krakend_redact::without_secrets;
use tokio::time::{Instant, timeout_at};

use super::{
    client::CallError,
    discovery::{Found, ask_dns},
};
use crate::{
    config,
    statistics::{BackendSeries, Statistics},
};

/// One host with its statistics.
pub struct Host {
    /// What stands before the path; no URL where the configuration has none.
    pub address: String,
    pub series: Arc<BackendSeries>,
    /// What is asked, where that is always the same.
    url: OnceLock<Uri>,
}

impl Host {
    pub fn new(address: String, series: Arc<BackendSeries>) -> Arc<Self> {
        Arc::new(Host {
            address,
            series,
            url: OnceLock::new(),
        })
    }

    /// The address that `made` gave the first time.
    pub fn url(&self, made: impl FnOnce() -> Result<Uri, InvalidUri>) -> Result<Uri, InvalidUri> {
        match self.url.get() {
            Some(url) => Ok(url.clone()),
            None => {
                let url = made()?;
                Ok(self.url.get_or_init(|| url).clone())
            }
        }
    }
}

/// All hosts of a backend.
pub struct Hosts {
    known: Known,
    turn: AtomicUsize,
}

enum Known {
    Listed(Arc<[Arc<Host>]>),
    Found(Arc<Found>),
}

impl Hosts {
    pub fn new(backend: &config::Backend, statistics: &Arc<Statistics>) -> Self {
        // Statistics are for more readers than the configuration is.
        let pattern = without_secrets(&backend.url_pattern);
        let known = match &backend.discovery {
            Some(discovery) => {
                let statistics = statistics.clone();
                Known::Found(Found::new(
                    discovery.clone(),
                    pattern,
                    statistics,
                    ask_dns(),
                ))
            }
            None => {
                let hosts = backend.hosts.iter().map(|address| {
                    let series = statistics.backend(&without_secrets(address), &pattern);
                    Host::new(address.clone(), series)
                });
                Known::Listed(hosts.collect())
            }
        };
        Hosts {
            known,
            turn: AtomicUsize::new(0),
        }
    }

    /// The next host in turn.
    pub async fn next(&self, deadline: Instant) -> Result<Arc<Host>, CallError> {
        match &self.known {
            Known::Listed(hosts) => self.choose(hosts),
            Known::Found(_) => self.choose(&self.all(deadline).await?),
        }
    }

    /// Each as often as its weight says.
    pub async fn all(&self, deadline: Instant) -> Result<Arc<[Arc<Host>]>, CallError> {
        match &self.known {
            Known::Listed(hosts) => Ok(hosts.clone()),
            Known::Found(found) => timeout_at(deadline, found.hosts())
                .await
                .map_err(|_| CallError::Timeout),
        }
    }

    pub fn next_turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    fn choose(&self, hosts: &[Arc<Host>]) -> Result<Arc<Host>, CallError> {
        let turn = match hosts.len() {
            0 | 1 => 0,
            hosts => self.next_turn() % hosts,
        };
        hosts.get(turn).cloned().ok_or(CallError::NoAddress)
    }
}
