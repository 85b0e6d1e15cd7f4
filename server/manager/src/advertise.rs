//! Under which name or address others reach this manager, where nobody has said it.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures::future::join_all;
use krakend_gossip::{AdvertiseResolver, sole_local_address};
use tokio::net::lookup_host;

use crate::settings::ManagerConfig;

/// A resolver that is down takes half a minute to say so.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The host's own name is for others only where it leads somewhere: a host that was renamed, or that no DNS knows, is
/// reached at its address. A name that somebody wrote stays, in `advertise` as in `peers`: it may be known later.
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

/// As it stands before a port. `None` where nothing but loopback is there.
async fn local_address(settings: &ManagerConfig) -> Option<String> {
    let listen: SocketAddr = settings.listen_nodes.parse().ok()?;
    let peers = resolve_all(&settings.peers);
    let found = AdvertiseResolver::new(listen, None).find(None, peers).await;
    let found = found.map(|it| it.ip()).ok().filter(|ip| !ip.is_loopback());
    // Without a way to anybody it is certain only where there is no choice.
    let listens_on_all = listen.ip().is_unspecified();
    let sole_address =
        || sole_local_address().filter(|ip| listens_on_all && (ip.is_ipv4() || listen.is_ipv6()));
    match found.or_else(sole_address)? {
        IpAddr::V4(ip) => Some(ip.to_string()),
        IpAddr::V6(ip) => Some(format!("[{ip}]")),
    }
}

/// Where `host:port` leads, or why that is not known.
pub(crate) async fn resolve(name: &str) -> Result<Vec<SocketAddr>, String> {
    match tokio::time::timeout(RESOLVE_TIMEOUT, lookup_host(name)).await {
        Ok(Ok(found)) => Ok(found.collect()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no answer in {RESOLVE_TIMEOUT:?}")),
    }
}

/// Where these lead, as far as that is known.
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
