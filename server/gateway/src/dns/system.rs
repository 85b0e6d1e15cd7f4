//! Looks addresses up with the system's resolver.

use std::io;
use std::net::IpAddr;

use dns_lookup::{AddrFamily, AddrInfoHints, LookupError, LookupErrorKind, SockType};
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::DnsLookupError;
use super::cached_name::Lookup;

/// Each lookup of addresses blocks a thread, for seconds while DNS is down.
const MAX_CONCURRENT_LOOKUPS: usize = 64;

static LOOKUP_PERMITS: Semaphore = Semaphore::const_new(MAX_CONCURRENT_LOOKUPS);

type FamilyResult = Result<Vec<IpAddr>, LookupErrorKind>;

/// Returns the lookup for one name.
pub(super) fn lookup() -> Lookup<IpAddr> {
    let known = std::sync::Arc::<Mutex<Vec<IpAddr>>>::default();
    Box::new(move |name| {
        let known = known.clone();
        async move {
            let _permit = LOOKUP_PERMITS.acquire().await;
            let lookup = move || lookup_blocking(&name, &mut known.lock());
            let result = tokio::task::spawn_blocking(lookup).await;
            result.map_err(|aborted| DnsLookupError::unavailable(io::Error::other(aborted)))?
        }
        .boxed()
    })
}

fn lookup_blocking(name: &str, known: &mut Vec<IpAddr>) -> Result<Vec<IpAddr>, DnsLookupError> {
    let found = dns_lookup::lookup_host(name).map_err(to_lookup_error)?;
    *known = with_failed_family(found.collect(), known, |family| lookup_family(name, family));
    Ok(known.clone())
}

fn to_lookup_error(error: LookupError) -> DnsLookupError {
    match error.kind() {
        // A name without addresses is not among these: one family's query may have failed.
        LookupErrorKind::NoName => DnsLookupError::NoSuchName,
        _ => DnsLookupError::unavailable(error.into()),
    }
}

fn lookup_family(name: &str, family: AddrFamily) -> FamilyResult {
    let hints = AddrInfoHints {
        address: family.into(),
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    let found = dns_lookup::getaddrinfo(Some(name), None, Some(hints));
    let found = found.map_err(|error| error.kind())?;
    Ok(found.flatten().map(|info| info.sockaddr.ip()).collect())
}

/// The resolver reports success if one of its two queries succeeds. So a family that has vanished is
/// looked up by itself, and retains its known addresses if that fails.
fn with_failed_family(
    mut found: Vec<IpAddr>,
    known: &[IpAddr],
    lookup_family: impl Fn(AddrFamily) -> FamilyResult,
) -> Vec<IpAddr> {
    let has_family = |is_ipv4| found.iter().any(|address| address.is_ipv4() == is_ipv4);
    let vanished = known
        .iter()
        .filter(|address| !has_family(address.is_ipv4()));
    let vanished = Vec::from_iter(vanished.copied());
    let family = match vanished.first() {
        None => return found,
        Some(IpAddr::V4(_)) => AddrFamily::Inet,
        Some(IpAddr::V6(_)) => AddrFamily::Inet6,
    };
    let mut missing = match lookup_family(family) {
        Ok(addresses) => addresses,
        Err(LookupErrorKind::NoName | LookupErrorKind::NoData) => return found,
        Err(_) => vanished.clone(),
    };
    // The first address decides which family gets the requests.
    if known.first() == vanished.first() {
        std::mem::swap(&mut found, &mut missing);
    }
    found.extend(missing);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_family_whose_query_fails_retains_its_addresses() {
        let v4: IpAddr = "10.0.0.1".parse().unwrap();
        let v6: IpAddr = "fd00::1".parse().unwrap();
        for (error, expected) in [
            (LookupErrorKind::Again, vec![v4, v6]),
            (LookupErrorKind::NoData, vec![v6]),
        ] {
            assert_eq!(
                with_failed_family(vec![v6], &[v4, v6], |_| Err(error)),
                expected
            );
        }
    }
}
