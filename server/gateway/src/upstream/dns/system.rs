//! Looks addresses up with the system's resolver.
//!
//! The resolver sends a query for each family and search domain, and reports one result for them all.
//! That result can hide the failure of the one query that matters. So before known addresses are
//! given up, their family is looked up by itself, under the full name that had them.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dns_lookup::{AddrFamily, AddrInfoHints, LookupErrorKind, SockType};
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::DnsLookupError;
use super::cached_name::Lookup;

/// Each lookup of addresses blocks a thread, for seconds while DNS is down.
const MAX_CONCURRENT_LOOKUPS: usize = 64;

static LOOKUP_PERMITS: Semaphore = Semaphore::const_new(MAX_CONCURRENT_LOOKUPS);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Family {
    V4,
    V6,
}

#[derive(Clone, Debug, Default)]
struct Resolution {
    addresses: Vec<IpAddr>,
    /// The name with its search domain.
    canonical_name: Option<String>,
}

/// Resolves a name for one family, or for both.
type Resolver<'r> = &'r dyn Fn(&str, Option<Family>) -> Result<Resolution, DnsLookupError>;

/// The last resolution of one name.
struct AddressHistory {
    known: Resolution,
    /// When a lookup last had a result for every family.
    complete_at: Instant,
    max_stale: Duration,
}

/// Returns the lookup for one name.
pub(super) fn lookup() -> Lookup<IpAddr> {
    let history = Arc::new(Mutex::new(AddressHistory {
        known: Resolution::default(),
        complete_at: Instant::now(),
        max_stale: super::max_stale(),
    }));
    Box::new(move |name| {
        let history = history.clone();
        async move {
            let _permit = LOOKUP_PERMITS.acquire().await;
            let lookup = move || history.lock().lookup(&name, &resolve, Instant::now());
            let result = tokio::task::spawn_blocking(lookup).await;
            result.map_err(|aborted| DnsLookupError::unavailable(io::Error::other(aborted)))?
        }
        .boxed()
    })
}

impl Family {
    fn of(address: &IpAddr) -> Self {
        if address.is_ipv4() {
            Self::V4
        } else {
            Self::V6
        }
    }
}

impl AddressHistory {
    fn lookup(
        &mut self,
        name: &str,
        resolver: Resolver<'_>,
        now: Instant,
    ) -> Result<Vec<IpAddr>, DnsLookupError> {
        let mut found = match resolver(name, None) {
            Err(DnsLookupError::NoSuchName) => Resolution::default(),
            result => result?,
        };
        let is_denied = found.addresses.is_empty();
        let mut is_complete = true;
        for family in self.vanished_families(&found) {
            match resolver(&self.full_name(name), Some(family)) {
                Ok(confirmed) if !is_denied => found.addresses.extend(confirmed.addresses),
                // The full name may be the target of an alias that has been removed.
                Ok(_) | Err(DnsLookupError::NoSuchName) => {}
                Err(outage) if is_denied => return Err(outage),
                Err(_) if now - self.complete_at >= self.max_stale => {}
                Err(_) => {
                    is_complete = false;
                    found.addresses.extend(self.known_of(family));
                }
            }
            // The first address decides which family gets the requests.
            let first_family = self.known.addresses.first().map(Family::of);
            let addresses = &mut found.addresses;
            addresses.sort_by_key(|address| Some(Family::of(address)) != first_family);
        }
        if is_complete {
            self.complete_at = now;
        }
        self.known = found;
        if is_denied {
            return Err(DnsLookupError::NoSuchName);
        }
        Ok(self.known.addresses.clone())
    }

    fn known_of(&self, family: Family) -> impl Iterator<Item = IpAddr> {
        let addresses = self.known.addresses.iter().copied();
        addresses.filter(move |address| Family::of(address) == family)
    }

    fn vanished_families(&self, found: &Resolution) -> Vec<Family> {
        let mut families = vec![Family::V4, Family::V6];
        families.retain(|family| {
            let mut found_families = found.addresses.iter().map(Family::of);
            self.known_of(*family).next().is_some() && found_families.all(|other| other != *family)
        });
        families
    }

    /// The trailing dot keeps the search domains away.
    fn full_name(&self, name: &str) -> String {
        match &self.known.canonical_name {
            Some(canonical) if !canonical.eq_ignore_ascii_case(name) => format!("{canonical}."),
            _ => name.to_owned(),
        }
    }
}

fn resolve(name: &str, family: Option<Family>) -> Result<Resolution, DnsLookupError> {
    let hints = AddrInfoHints {
        address: match family {
            Some(Family::V4) => AddrFamily::Inet.into(),
            Some(Family::V6) => AddrFamily::Inet6.into(),
            None => libc::AF_UNSPEC,
        },
        socktype: SockType::Stream.into(),
        flags: libc::AI_CANONNAME,
        ..AddrInfoHints::default()
    };
    let found = dns_lookup::getaddrinfo(Some(name), None, Some(hints));
    let found = found.map_err(|error| match error.kind() {
        LookupErrorKind::NoName | LookupErrorKind::NoData => DnsLookupError::NoSuchName,
        _ => DnsLookupError::unavailable(error.into()),
    })?;
    let mut resolution = Resolution::default();
    for info in found.flatten() {
        resolution.addresses.push(info.sockaddr.ip());
        resolution.canonical_name = resolution.canonical_name.or(info.canonname);
    }
    Ok(resolution)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_hours(24);
    const V4: &str = "10.0.0.1";
    const V6: &str = "fd00::1";

    /// Parses `denied`, `down`, or a list of addresses.
    fn response(text: &str) -> Result<Resolution, DnsLookupError> {
        match text {
            "denied" => Err(DnsLookupError::NoSuchName),
            "down" => Err(DnsLookupError::unavailable(io::ErrorKind::TimedOut.into())),
            _ => Ok(Resolution {
                addresses: text.split(' ').map(|ip| ip.parse().unwrap()).collect(),
                canonical_name: Some("orders.prod.svc".to_owned()),
            }),
        }
    }

    /// Looks up a name that had `known` addresses `age` ago.
    fn second_lookup(known: &str, age: Duration, together: &str, alone: &str) -> String {
        let mut history = AddressHistory {
            known: response(known).unwrap(),
            complete_at: Instant::now(),
            max_stale: DAY,
        };
        let resolver = |name: &str, family: Option<Family>| match (name, family) {
            ("orders.prod", None) => response(together),
            ("orders.prod.svc.", Some(_)) => response(alone),
            unexpected => panic!("{unexpected:?}"),
        };
        match history.lookup("orders.prod", &resolver, Instant::now() + age) {
            Ok(addresses) => Vec::from_iter(addresses.iter().map(IpAddr::to_string)).join(" "),
            Err(DnsLookupError::NoSuchName) => "denied".to_owned(),
            Err(DnsLookupError::Unavailable(_)) => "down".to_owned(),
        }
    }

    #[test]
    fn a_denial_counts_unless_the_query_that_had_the_addresses_fails() {
        for (alone, expected) in [("denied", "denied"), ("down", "down"), (V4, "denied")] {
            assert_eq!(second_lookup(V4, Duration::ZERO, "denied", alone), expected);
        }
    }

    #[test]
    fn a_family_whose_query_fails_retains_its_addresses_for_a_limited_time() {
        let both = format!("{V4} {V6}");
        assert_eq!(second_lookup(&both, Duration::ZERO, V6, "down"), both);
        assert_eq!(second_lookup(&both, Duration::ZERO, V6, "denied"), V6);
        assert_eq!(second_lookup(&both, DAY, V6, "down"), V6);
    }
}
