//! Names of backends that can be told apart where there is little room.
//!
//! Backends of one gateway often share a host, or differ in the last word of a long path. So what all share is written once, above
//! the list, a path is left out where each has a host of its own, and a name has two halves: where the cell is too narrow, the first one is cut, and the second one, by which no other
//! name ends, stays.

use krakend_api::BackendTotals;

/// The shortest and the longest second half that is aimed at, in letters.
const MIN_SUFFIX_CHARS: usize = 8;
const MAX_SUFFIX_CHARS: usize = 24;
/// Longer names need more room than a narrow table has beside its numbers.
const MAX_INLINE_CHARS: usize = 22;

/// How one backend is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendName {
    pub prefix: String,
    pub suffix: String,
    /// All of it, for a hint.
    pub full: String,
}

/// How the backends of one table are written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackendNames {
    /// The host of all of them.
    pub shared_host: Option<String>,
    /// What follows each name: a domain, a port. Where there is little room it can be left out.
    pub domain: Option<String>,
    /// In the order of the backends.
    pub names: Vec<BackendName>,
    /// True where a narrow table should give each name a line.
    pub long: bool,
}

/// Names for all backends of a table.
#[must_use]
pub fn names(backends: &[BackendTotals]) -> BackendNames {
    let hosts: Vec<&str> = backends.iter().map(host).collect();
    let first = hosts.first().copied().unwrap_or_default();
    let same_host = hosts.len() > 1 && hosts.iter().all(|h| *h == first);
    let shared_host =
        (same_host && !first.is_empty() && backends.iter().all(|b| !b.url_pattern.is_empty()))
            .then(|| first.to_owned());
    // Where each has a host of its own, that is enough.
    let is_ambiguous = |n: usize| hosts[n].is_empty() || hosts[..n].contains(&hosts[n]);
    let distinct_hosts = hosts.len() > 1 && !(0..hosts.len()).any(is_ambiguous);
    let domain = common_domain(&hosts).filter(|_| distinct_hosts);
    let texts: Vec<String> = backends
        .iter()
        .zip(&hosts)
        .map(|(b, host)| match &shared_host {
            Some(_) => b.url_pattern.clone(),
            None if distinct_hosts => host[..host.len() - domain.map_or(0, str::len)].to_owned(),
            None => format!("{host}{}", b.url_pattern),
        })
        .collect();
    let names: Vec<BackendName> = texts
        .iter()
        .zip(backends)
        .map(|(text, b)| {
            let (prefix, suffix) = text.split_at(suffix_start(text, &texts));
            BackendName {
                prefix: prefix.to_owned(),
                suffix: suffix.to_owned(),
                full: format!("{}{}", b.host, b.url_pattern),
            }
        })
        .collect();
    BackendNames {
        shared_host,
        domain: domain.map(str::to_owned),
        long: texts.iter().any(|t| t.chars().count() > MAX_INLINE_CHARS),
        names,
    }
}

/// Without the scheme.
fn host(backend: &BackendTotals) -> &str {
    backend.host.split("://").last().unwrap_or_default()
}

/// What follows the first word of each host, where it is the same: `.internal:8080`.
fn common_domain<'a>(hosts: &[&'a str]) -> Option<&'a str> {
    let rest = |host: &&'a str| {
        // The first number of an address is no name.
        let is_host_name = host.starts_with(|first: char| first.is_ascii_alphabetic());
        host.find(['.', ':'])
            .filter(|_| is_host_name)
            .map(|offset| &host[offset..])
    };
    let first = rest(hosts.first()?)?;
    let same = hosts.iter().all(|host| rest(host) == Some(first));
    same.then_some(first)
}

/// Where the second half of `text` begins: no other of `all` ends like it, if it need not be too long for that.
fn suffix_start(text: &str, all: &[String]) -> usize {
    let offsets: Vec<usize> = text
        .char_indices()
        .map(|(offset, _)| offset)
        .rev()
        .collect();
    let unique = |offset: usize| {
        all.iter()
            .all(|o| o == text || !o.ends_with(&text[offset..]))
    };
    let shortest_unique = offsets
        .iter()
        .enumerate()
        .skip(MIN_SUFFIX_CHARS - 1)
        .take(MAX_SUFFIX_CHARS - MIN_SUFFIX_CHARS + 1)
        .find(|(_, offset)| unique(**offset))
        .map(|(chars, offset)| (chars, *offset));
    let Some((chars, offset)) = shortest_unique else {
        // Told apart by their beginnings, or short in all.
        return offsets.get(MIN_SUFFIX_CHARS - 1).copied().unwrap_or(0);
    };
    // A whole word where that is not much longer.
    let segment_start = text[..offset].rfind('/').filter(|segment_start| {
        let more = text[*segment_start..offset].chars().count();
        *segment_start > 0 && chars + 1 + more <= MAX_SUFFIX_CHARS
    });
    segment_start.unwrap_or(offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::Latency;

    fn backend(host: &str, url_pattern: &str) -> BackendTotals {
        BackendTotals {
            host: host.to_owned(),
            url_pattern: url_pattern.to_owned(),
            calls: 1,
            errors: 0,
            timeouts: None,
            latency: Latency::default(),
            points: Vec::new(),
        }
    }

    #[test]
    fn backends_of_one_host_are_told_apart_by_their_paths() {
        let all = names(&[
            backend("http://catalog.internal:8080", "/v1/products/{sku}"),
            backend("http://catalog.internal:8080", "/v1/products/{sku}/stock"),
        ]);
        assert_eq!(all.shared_host.as_deref(), Some("catalog.internal:8080"));
        let halves: Vec<_> = all.names.iter().map(|n| (&*n.prefix, &*n.suffix)).collect();
        assert_eq!(
            halves,
            [("/v1", "/products/{sku}"), ("/v1/products", "/{sku}/stock")]
        );
        assert_eq!(
            all.names[0].full,
            "http://catalog.internal:8080/v1/products/{sku}"
        );
    }

    #[test]
    fn a_domain_that_all_hosts_share_stands_apart_from_their_names() {
        let of = |hosts: [&str; 2]| {
            let all = names(&hosts.map(|host| backend(host, "/a")));
            let texts = all
                .names
                .iter()
                .map(|n| format!("{}{}", n.prefix, n.suffix));
            (texts.collect::<Vec<_>>().join(" "), all.domain)
        };
        let (texts, domain) = of(["http://catalog.internal:8080", "http://users.internal:8080"]);
        assert_eq!(texts, "catalog users");
        assert_eq!(domain.as_deref(), Some(".internal:8080"));
        let (texts, domain) = of(["http://10.0.0.1:8080", "http://11.0.0.1:8080"]);
        assert_eq!(texts, "10.0.0.1:8080 11.0.0.1:8080");
        assert_eq!(domain, None);
        assert_eq!(of(["http://a.x", "http://b.y"]).1, None);
    }

    #[test]
    fn truncated_names_remain_distinct() {
        let paths = [
            "/a/very/long/path/to/orders",
            "/a/very/long/path/to/offers",
            "/orders",
            "/x/orders",
        ];
        let mut all = Vec::new();
        for host in ["http://one.example:80", "http://two.example:80"] {
            all.extend(paths.map(|path| backend(host, path)));
        }
        let all = names(&all);
        assert_eq!(all.shared_host, None);
        for (n, name) in all.names.iter().enumerate() {
            assert_eq!(
                format!("http://{}{}", name.prefix, name.suffix),
                name.full,
                "nothing is lost"
            );
            for other in all.names.iter().skip(n + 1) {
                let first = |n: &BackendName| n.prefix.chars().take(8).collect::<String>();
                assert_ne!((first(name), &name.suffix), (first(other), &other.suffix));
            }
        }
    }

    #[test]
    fn hosts_that_differ_need_no_paths() {
        let (orders, users) = (
            backend("http://orders:8080", "/orders/{id}"),
            backend("http://users:8080", "/users/{id}"),
        );
        let all = names(&[orders.clone(), users.clone()]);
        let written: Vec<String> = all
            .names
            .iter()
            .map(|n| format!("{}{}", n.prefix, n.suffix))
            .collect();
        assert_eq!(written, ["orders", "users"]);
        assert_eq!(all.domain.as_deref(), Some(":8080"));
        assert_eq!(all.names[0].full, "http://orders:8080/orders/{id}");
        let more = names(&[orders.clone(), users, orders]);
        assert_eq!(
            format!("{}{}", more.names[0].prefix, more.names[0].suffix),
            "orders:8080/orders/{id}"
        );
    }

    #[test]
    fn the_second_half_goes_back_to_where_two_names_differ() {
        let all = names(&[
            backend("http://a", "/v1/eu/customers/{id}/orders"),
            backend("http://a", "/v1/us/customers/{id}/orders"),
        ]);
        assert_ne!(all.names[0].suffix, all.names[1].suffix);
    }

    #[test]
    fn short_hosts_keep_one_line_and_long_names_ask_for_their_own() {
        let short = names(&[
            backend("http://catalog", ""),
            backend("http://orders-a", ""),
        ]);
        assert!(!short.long && short.shared_host.is_none());
        assert_eq!(
            format!("{}{}", short.names[1].prefix, short.names[1].suffix),
            "orders-a"
        );
        assert!(names(&[backend("http://127.0.0.1:9090", "/v1/stock/{sku}")]).long);
        assert_eq!(names(&[]), BackendNames::default());
    }
}
