//! Under which name or address others reach this manager, where nobody has said it.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures::future::join_all;
use krakend_gossip::{AdvertiseResolver, sole_local_address};
use tokio::net::lookup_host;

use crate::settings::Settings;

/// A resolver that is down takes half a minute to say so.
const RESOLVED_WITHIN: Duration = Duration::from_secs(5);

/// The host's own name is for others only where it leads somewhere: a host that was renamed, or that no DNS knows, is
/// reached at its address. A name that somebody wrote stays, in `advertise` as in `peers`: it may be known later.
pub(crate) async fn settle(settings: &mut Settings) {
    let manager = settings.advertised(&settings.listen_managers);
    if !settings.advertises_host_name || settings.peers.contains(&manager) {
        return;
    }
    let Err(reason) = resolve(&manager).await else {
        return;
    };
    let name = &settings.advertise;
    match own_address(settings).await {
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
async fn own_address(settings: &Settings) -> Option<String> {
    let listen: SocketAddr = settings.listen_nodes.parse().ok()?;
    let others = resolve_all(&settings.peers);
    let found = AdvertiseResolver::new(listen, None)
        .find(None, others)
        .await;
    let found = found.map(|it| it.ip()).ok().filter(|ip| !ip.is_loopback());
    // Without a way to anybody it is certain only where there is no choice.
    let every = listen.ip().is_unspecified();
    let only = || sole_local_address().filter(|ip| every && (ip.is_ipv4() || listen.is_ipv6()));
    match found.or_else(only)? {
        IpAddr::V4(ip) => Some(ip.to_string()),
        IpAddr::V6(ip) => Some(format!("[{ip}]")),
    }
}

/// Where `host:port` leads, or why that is not known.
pub(crate) async fn resolve(name: &str) -> Result<Vec<SocketAddr>, String> {
    match tokio::time::timeout(RESOLVED_WITHIN, lookup_host(name)).await {
        Ok(Ok(found)) => Ok(found.collect()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no answer in {RESOLVED_WITHIN:?}")),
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
    use crate::settings::Partial;

    /// RFC 6761: `invalid` is never resolved.
    const UNKNOWN: &str = "manager-1.invalid";

    async fn settled(text: &str, is_host_name: bool) -> String {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), format!("advertise: {UNKNOWN}\n{text}")).expect("written");
        let loaded = Settings::load(Partial::default(), [], Some(file.path()));
        let mut settings = loaded.expect("settings");
        settings.advertises_host_name = is_host_name;
        settle(&mut settings).await;
        settings.advertise
    }

    #[tokio::test]
    async fn a_host_name_that_nobody_knows_gives_way_to_an_address_and_a_written_one_does_not() {
        assert_eq!(settled("listen: 10.0.0.5", true).await, "10.0.0.5");
        assert_eq!(settled("listen: '[fd00::5]'", true).await, "[fd00::5]");
        assert_eq!(settled("listen: 10.0.0.5", false).await, UNKNOWN);
        let peers = format!("listen: 10.0.0.5\npeers: ['{UNKNOWN}:7001']");
        assert_eq!(settled(&peers, true).await, UNKNOWN);
        assert_eq!(settled("listen: 127.0.0.1", true).await, UNKNOWN);
    }
}
