//! Chooses the name or address that this manager advertises when `advertise` is not set.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures::future::join_all;
use krakend_gossip::{AdvertiseResolver, sole_local_address};
use tokio::net::lookup_host;

use crate::settings::ManagerConfig;

/// Without this timeout, a lookup takes half a minute to fail when the resolver is down.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Advertises the host's IP address if its host name does not resolve, for example after a rename or without a DNS record. A name
/// configured in `advertise` or `peers` is never replaced, because it may resolve later.
pub(crate) async fn choose_address(settings: &mut ManagerConfig) {
    let manager = settings.advertised(&settings.listen_managers);
    if !settings.advertises_host_name || settings.peers.contains(&manager) {
        return;
    }
    let Err(reason) = resolve(&manager).await else {
        return;
    };
    let name = &settings.advertise;
    match local_address(settings).await {
        Some(address) => {
            tracing::warn!(
                "cannot resolve this host's name, {name} ({reason}): advertising its address {address} instead; set `advertise` to the name or address at which others reach this manager"
            );
            settings.advertise = address;
        }
        None => tracing::warn!(
            "cannot resolve this host's name, {name} ({reason}), and it has no routable address: set `advertise` to the name or address at which others reach this manager"
        ),
    }
}

/// This machine's IP address, formatted as the host of `host:port`. `None` if it only has loopback.
async fn local_address(settings: &ManagerConfig) -> Option<String> {
    let listen: SocketAddr = settings.listen_nodes.parse().ok()?;
    let peers = resolve_all(&settings.peers);
    let found = AdvertiseResolver::new(listen, None).find(None, peers).await;
    let found = found.map(|it| it.ip()).ok().filter(|ip| !ip.is_loopback());
    // Without a route to any peer, the address is unambiguous only if the machine has exactly one.
    let listens_on_all = listen.ip().is_unspecified();
    let sole_address =
        || sole_local_address().filter(|ip| listens_on_all && (ip.is_ipv4() || listen.is_ipv6()));
    match found.or_else(sole_address)? {
        IpAddr::V4(ip) => Some(ip.to_string()),
        IpAddr::V6(ip) => Some(format!("[{ip}]")),
    }
}

/// Why a name cannot be resolved.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResolveError {
    #[error(transparent)]
    Lookup(std::io::Error),
    #[error("no answer in {RESOLVE_TIMEOUT:?}")]
    Timeout,
}

/// Resolves `host:port`, or returns the reason why the lookup failed.
pub(crate) async fn resolve(name: &str) -> Result<Vec<SocketAddr>, ResolveError> {
    match tokio::time::timeout(RESOLVE_TIMEOUT, lookup_host(name)).await {
        Ok(Ok(found)) => Ok(found.collect()),
        Ok(Err(error)) => Err(ResolveError::Lookup(error)),
        Err(_) => Err(ResolveError::Timeout),
    }
}

/// Resolves all names concurrently and skips those that fail.
pub(crate) async fn resolve_all(names: &[String]) -> Vec<SocketAddr> {
    let found = join_all(names.iter().map(|name| resolve(name))).await;
    found.into_iter().flatten().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::PartialSettings;

    /// RFC 6761: `invalid` is never resolved.
    const UNRESOLVABLE_HOST: &str = "manager-1.invalid";

    async fn advertised_host(text: &str, is_host_name: bool) -> String {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(
            file.path(),
            format!("advertise: {UNRESOLVABLE_HOST}\n{text}"),
        )
        .expect("written");
        let loaded = ManagerConfig::load(PartialSettings::default(), [], Some(file.path()));
        let mut settings = loaded.expect("settings");
        settings.advertises_host_name = is_host_name;
        choose_address(&mut settings).await;
        settings.advertise
    }

    #[tokio::test]
    async fn an_unresolvable_host_name_is_replaced_by_an_address_unless_it_was_configured() {
        assert_eq!(advertised_host("listen: 10.0.0.5", true).await, "10.0.0.5");
        assert_eq!(
            advertised_host("listen: '[fd00::5]'", true).await,
            "[fd00::5]"
        );
        assert_eq!(
            advertised_host("listen: 10.0.0.5", false).await,
            UNRESOLVABLE_HOST
        );
        let peers = format!("listen: 10.0.0.5\npeers: ['{UNRESOLVABLE_HOST}:7001']");
        assert_eq!(advertised_host(&peers, true).await, UNRESOLVABLE_HOST);
        assert_eq!(
            advertised_host("listen: 127.0.0.1", true).await,
            UNRESOLVABLE_HOST
        );
    }
}
