//! Filters and sorts the list of endpoints.

use std::cmp::Ordering;

use krakend_alerting::host_name;
use krakend_domain::{DAY_MS, HOUR_MS, Millis};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::catalog::CatalogEntry;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EndpointQuery {
    /// Only return endpoints that have all of these words in their method, path, team or hosts, in any case
    search: Option<String>,
    /// Only return this team's endpoints
    pub team: Option<String>,
    /// Only return the endpoints without an access check (`true`), or with one (`false`)
    open: Option<bool>,
    /// Only return the endpoints without a known request in this many days
    #[param(maximum = 65535)]
    unused_days: Option<u16>,
    /// Only return the endpoints that call this host; its scheme and port are optional
    host: Option<String>,
    /// `path` and `team` sort from A to Z, and the others by the highest or newest
    #[serde(default)]
    #[param(inline)]
    order: EndpointOrder,
    /// Reverses the order
    #[serde(default)]
    reverse: bool,
    /// `next_cursor` of the page before
    pub cursor: Option<usize>,
    #[param(ignore)]
    pub limit: Option<usize>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(default = "path")]
enum EndpointOrder {
    #[default]
    Path,
    Team,
    Requests,
    Errors,
    LastRequest,
    LastChange,
}

impl EndpointQuery {
    pub fn select<'a>(
        &self,
        entries: impl Iterator<Item = CatalogEntry<'a>>,
        now: Millis,
    ) -> Vec<CatalogEntry<'a>> {
        let mut selected = Vec::from_iter(entries.filter(|entry| self.matches(entry, now)));
        selected.sort_by(|left, right| self.order.compare(left, right));
        if self.reverse {
            selected.reverse();
        }
        selected
    }

    fn matches(&self, entry: &CatalogEntry<'_>, now: Millis) -> bool {
        let is_open = entry
            .definition
            .is_some_and(|definition| definition.protection.access.is_empty());
        let calls = |host: &String| entry.hosts().any(|own| is_same_host(own, host));
        self.team
            .as_ref()
            .is_none_or(|team| entry.team == Some(team))
            && self.open.is_none_or(|open| open == is_open)
            && self
                .unused_days
                .is_none_or(|days| is_unused(entry, days, now))
            && self.host.as_ref().is_none_or(calls)
            && self
                .search
                .as_ref()
                .is_none_or(|words| has_words(entry, words))
    }
}

fn is_unused(entry: &CatalogEntry<'_>, days: u16, now: Millis) -> bool {
    let since_ms = now.saturating_sub(u64::from(days) * DAY_MS);
    // The request may have come at the end of its hour.
    let is_before = |hour_ms: Millis| hour_ms + HOUR_MS <= since_ms;
    entry.is_counted() && entry.last_request_ms.is_none_or(is_before)
}

fn is_same_host(own: &str, wanted: &str) -> bool {
    let address = host_name(own);
    let without_user = address.rsplit('@').next().unwrap_or(address);
    let wanted = host_name(wanted.trim());
    let default_port = if own.starts_with("https://") {
        ":443"
    } else {
        ":80"
    };
    if let Some(name) = wanted.strip_suffix(default_port)
        && name.eq_ignore_ascii_case(without_user)
    {
        return true;
    }
    let Some((start, rest)) = without_user.split_at_checked(wanted.len()) else {
        return false;
    };
    start.eq_ignore_ascii_case(wanted) && (rest.is_empty() || rest.starts_with([':', '/']))
}

fn has_words(entry: &CatalogEntry<'_>, words: &str) -> bool {
    let mut text = entry.endpoint.to_string();
    for other in entry.team.into_iter().chain(entry.hosts()) {
        text.push(' ');
        text.push_str(other);
    }
    let text = text.to_lowercase();
    words
        .to_lowercase()
        .split_whitespace()
        .all(|word| text.contains(word))
}

impl EndpointOrder {
    fn compare(self, left: &CatalogEntry<'_>, right: &CatalogEntry<'_>) -> Ordering {
        let changed_ms =
            |entry: &CatalogEntry<'_>| entry.revisions().last().map(|revision| revision.time_ms);
        let order = match self {
            Self::Path => Ordering::Equal,
            Self::Team => left.team.cmp(&right.team),
            Self::Requests => right.requests.cmp(&left.requests),
            Self::Errors => right.errors.cmp(&left.errors),
            Self::LastRequest => right.last_request_ms.cmp(&left.last_request_ms),
            Self::LastChange => changed_ms(right).cmp(&changed_ms(left)),
        };
        order
            .then_with(|| left.endpoint.path.cmp(&right.endpoint.path))
            .then_with(|| left.endpoint.method.cmp(&right.endpoint.method))
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::CountedEndpoint;

    use super::*;

    #[test]
    fn a_host_matches_with_or_without_scheme_and_port_but_not_as_a_prefix() {
        for (wanted, is_same) in [
            ("orders", true),
            (" Orders:8080", true),
            ("http://orders:8080/", true),
            ("orders:80", false),
            ("order", false),
            ("örders", false),
        ] {
            assert_eq!(
                is_same_host("http://orders:8080", wanted),
                is_same,
                "{wanted}"
            );
        }
        assert!(!is_same_host("http://orders-db:8080", "orders"));
        assert!(is_same_host("https://orders", "orders:443"));
        assert!(!is_same_host("https://orders", "orders:80"));
    }

    #[test]
    fn an_endpoint_is_unused_only_once_the_whole_hour_of_its_last_request_is_old_enough() {
        let endpoint = CountedEndpoint::new("GET", "/a");
        let entry = CatalogEntry {
            endpoint: &endpoint,
            definition: None,
            record: None,
            team: None,
            requests: 0,
            errors: 0,
            last_request_ms: Some(DAY_MS),
        };
        assert!(!is_unused(&entry, 30, 31 * DAY_MS + HOUR_MS - 1));
        assert!(is_unused(&entry, 30, 31 * DAY_MS + HOUR_MS));
    }
}
