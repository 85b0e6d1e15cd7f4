//! Abbreviates backend names so that they remain distinguishable in a narrow column.
//!
//! The backends of a gateway often share a host, or differ only in the last segment of a long path. A shared host is therefore
//! shown once above the list, and paths are omitted if all hosts differ. Each name is split into a prefix, which is truncated if
//! the cell is too narrow, and a unique suffix, which always remains visible.

use krakend_api::BackendTotals;

/// The minimum and maximum length of a name's suffix, in characters.
const MIN_SUFFIX_CHARS: usize = 8;
const MAX_SUFFIX_CHARS: usize = 24;
/// The longest name that fits next to the numbers in a narrow table.
const MAX_INLINE_CHARS: usize = 22;

/// The display name of a backend: a prefix that may be truncated, and a suffix that may not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendName {
    pub prefix: String,
    pub suffix: String,
    /// The unabbreviated name, for the tooltip.
    pub full: String,
}

/// The display names of all backends in a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackendNames {
    /// The host, if all backends have the same one.
    pub shared_host: Option<String>,
    /// The domain or port that follows every name. It can be omitted if space is tight.
    pub domain: Option<String>,
    /// One name for each backend, in the same order.
    pub names: Vec<BackendName>,
    /// Whether the names are long enough to need a line of their own in a narrow table.
    pub long: bool,
}

/// Computes the display names for the backends of a table.
#[must_use]
pub fn names(backends: &[BackendTotals]) -> BackendNames {
    let hosts: Vec<&str> = backends.iter().map(host).collect();
    let first = hosts.first().copied().unwrap_or_default();
    let same_host = hosts.len() > 1 && hosts.iter().all(|h| *h == first);
    let shared_host =
        (same_host && !first.is_empty() && backends.iter().all(|b| !b.url_pattern.is_empty()))
            .then(|| first.to_owned());
    // If all hosts differ, the host alone identifies a backend.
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

/// Returns the backend's host without the URL scheme.
fn host(backend: &BackendTotals) -> &str {
    backend.host.split("://").last().unwrap_or_default()
}

/// Returns the part after the first label, such as `.internal:8080`, if it is the same for all hosts.
fn common_domain<'a>(hosts: &[&'a str]) -> Option<&'a str> {
    let rest = |host: &&'a str| {
        // Do not split IP addresses, because their first number is not a name.
        let is_host_name = host.starts_with(|first: char| first.is_ascii_alphabetic());
        host.find(['.', ':'])
            .filter(|_| is_host_name)
            .map(|offset| &host[offset..])
    };
    let first = rest(hosts.first()?)?;
    let same = hosts.iter().all(|host| rest(host) == Some(first));
    same.then_some(first)
}

/// Returns the byte offset at which the suffix of `text` starts. The suffix is unique among `all`, if that is possible within the
/// length limit.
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
        // The names differ only near their start, or this name is short.
        return offsets.get(MIN_SUFFIX_CHARS - 1).copied().unwrap_or(0);
    };
    // Extend the suffix to a whole path segment if that stays within the limit.
    let segment_start = text[..offset].rfind('/').filter(|segment_start| {
        let more = text[*segment_start..offset].chars().count();
        *segment_start > 0 && chars + 1 + more <= MAX_SUFFIX_CHARS
    });
    segment_start.unwrap_or(offset)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use krakend_api::Latency;

    pub fn backend(host: &str, url_pattern: &str) -> BackendTotals {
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
