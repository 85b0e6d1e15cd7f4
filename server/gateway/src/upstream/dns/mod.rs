//! The process's DNS cache. It belongs to no configuration, so known records outlive a new version.
//!
//! Addresses come from the system's resolver, which knows the hosts file, the search domains and
//! the order of address families. It reports no TTL, so callers say how old a record may be.

mod cached_name;
mod destination;
mod fallback;
mod name_state;
mod srv;
mod system;

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use http::Uri;
use http::uri::Scheme;
use quick_cache::Equivalent;
use quick_cache::sync::Cache;

pub use cached_name::{CachedName, DnsLookupError, StaleName};
pub use destination::Destination;
pub use fallback::FallbackPolicy;
pub use srv::{SrvRecord, service};

/// The least recently used names beyond this number are forgotten.
const MAX_NAMES: usize = 10_000;

const DEFAULT_MAX_STALE: Duration = Duration::from_hours(24);

static GENERATION: AtomicU64 = AtomicU64::new(0);
static MAX_STALE: OnceLock<Duration> = OnceLock::new();
static NAMES: LazyLock<Cache<String, Arc<CachedName<IpAddr>>>> =
    LazyLock::new(|| Cache::new(MAX_NAMES));
static DESTINATIONS: LazyLock<Cache<DestinationKey<String>, Arc<Destination>>> =
    LazyLock::new(|| Cache::new(MAX_NAMES));

#[derive(Clone, PartialEq, Eq, Hash)]
struct DestinationKey<N> {
    name: N,
    port: u16,
}

impl Equivalent<DestinationKey<String>> for DestinationKey<&str> {
    fn equivalent(&self, key: &DestinationKey<String>) -> bool {
        self.name == key.name && self.port == key.port
    }
}

/// Sets how long records outlast an outage of the resolver. Call it before the first request.
pub fn set_max_stale(max_stale: Duration) {
    MAX_STALE.get_or_init(|| max_stale);
}

fn max_stale() -> Duration {
    MAX_STALE.get().copied().unwrap_or(DEFAULT_MAX_STALE)
}

/// Increases whenever the addresses of any name may have changed.
pub fn generation() -> u64 {
    GENERATION.load(Ordering::Acquire)
}

fn announce_change() {
    GENERATION.fetch_add(1, Ordering::Release);
}

/// The names whose last known records are in use, the oldest first.
pub fn stale_names() -> Vec<StaleName> {
    let addresses = NAMES.iter().filter_map(|(_, name)| name.as_stale());
    let mut names: Vec<_> = addresses.chain(srv::stale_services()).collect();
    names.sort_by_key(|name| std::cmp::Reverse(name.age));
    names
}

pub fn port(uri: &Uri) -> u16 {
    let is_tls = uri.scheme() == Some(&Scheme::HTTPS);
    uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 })
}

/// The address that a URL has in place of a name.
pub fn literal_address(host: &str) -> Option<IpAddr> {
    let bracketed = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    bracketed.unwrap_or(host).parse().ok()
}

/// The addresses behind a URL's name and port. `None` if its host is an address.
pub fn destination(uri: &Uri) -> Option<Arc<Destination>> {
    let name = uri.host()?;
    if literal_address(name).is_some() {
        return None;
    }
    let port = port(uri);
    if let Some(destination) = DESTINATIONS.get(&DestinationKey { name, port }) {
        return Some(destination);
    }
    let key = DestinationKey {
        name: name.to_owned(),
        port,
    };
    let addresses = get_or_insert(&NAMES, &key.name, || {
        CachedName::new(name, system::lookup())
    });
    Some(get_or_insert(&DESTINATIONS, &key, || {
        Destination::new(addresses, port)
    }))
}

fn get_or_insert<K: Clone + Eq + std::hash::Hash, V: Clone>(
    cache: &Cache<K, V>,
    key: &K,
    new: impl FnOnce() -> V,
) -> V {
    let Ok(value) = cache.get_or_insert_with(key, || Ok::<_, std::convert::Infallible>(new()));
    value
}

/// Makes this process resolve `name` with `lookup`.
#[cfg(test)]
pub fn stub(
    name: &str,
    lookup: impl Fn() -> Result<Vec<IpAddr>, DnsLookupError> + Send + Sync + 'static,
) {
    let lookup = move |_| futures::FutureExt::boxed(std::future::ready(lookup()));
    NAMES.insert(name.to_owned(), CachedName::new(name, Box::new(lookup)));
}
