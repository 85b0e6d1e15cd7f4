//! Chooses the manager and builds the URL for a failover, when the manager that served the page is gone.

use krakend_api::Manager;

/// How long to wait for the current manager to recover before probing another one.
pub const FAILOVER_DELAY_MS: i64 = 4_000;
/// How long to wait for a manager whose requests hang without failing.
pub const STALL_TIMEOUT_MS: i64 = 15_000;
/// The local storage keys of the preferences. Storage is separate for each origin, so a failover transfers them.
pub const PREFERENCE_KEYS: [&str; 4] = ["theme", "fleet", "range_s", "columns"];
const TICKET_PARAM: &str = "&ticket=";

/// Picks the next manager to probe, round-robin among all except `host`.
#[must_use]
pub fn next_candidate<'a>(
    managers: &'a [Manager],
    host: &str,
    attempt: u64,
) -> Option<&'a Manager> {
    let others: Vec<&Manager> = managers
        .iter()
        .filter(|m| !is_same_address(&m.http_address, host) && !m.http_address.is_empty())
        .collect();
    let index = usize::try_from(attempt).ok()?.checked_rem(others.len())?;
    others.get(index).copied()
}

/// Whether the page was loaded from a manager's own address. Behind a load balancer or tunnel, the page should reconnect through
/// that instead.
#[must_use]
pub fn is_direct(managers: &[Manager], host: &str) -> bool {
    managers
        .iter()
        .any(|m| is_same_address(&m.http_address, host))
}

/// Compares two addresses regardless of spelling. Browsers use the shortest form of an IPv6 address, but a configured one may be
/// in any form.
fn is_same_address(address: &str, host: &str) -> bool {
    let parsed = |text: &str| text.parse::<std::net::SocketAddr>().ok();
    address == host || parsed(address).is_some_and(|it| Some(it) == parsed(host))
}

/// Returns the URL of the same page at the manager `to`. The preferences go in the fragment, which is not sent to any server.
#[must_use]
pub fn target_url(
    scheme: &str,
    to: &Manager,
    location: &str,
    preference: impl Fn(&str) -> Option<String>,
) -> String {
    let pairs: Vec<String> = PREFERENCE_KEYS
        .iter()
        .filter_map(|key| Some(format!("{key}={}", super::route::encode(&preference(key)?))))
        .collect();
    let fragment = pairs.join("&");
    format!(
        "{scheme}//{}{location}#followed&{fragment}",
        to.http_address
    )
}

/// Appends the sign-in ticket to a failover URL. Use the result only to navigate: it must never be displayed or stored.
#[must_use]
pub fn with_ticket(url: &str, ticket: &str) -> String {
    format!("{url}{TICKET_PARAM}{ticket}")
}

/// Extracts the ticket that [`with_ticket`] appended, or returns an empty string.
#[must_use]
pub fn parse_ticket(fragment: &str) -> &str {
    fragment.rsplit_once(TICKET_PARAM).map_or("", |(_, it)| it)
}

/// Extracts the valid preferences from a failover fragment. Returns `None` if the page was not opened by a failover.
#[must_use]
pub fn parse_preferences(fragment: &str) -> Option<Vec<(&'static str, String)>> {
    let pairs = fragment.strip_prefix("#followed")?;
    let location =
        super::route::PageLocation::parse(&format!("/?{}", pairs.trim_start_matches('&')));
    let preference = |key: &&'static str| Some((*key, location.get(key)?.to_owned()));
    let is_valid = |(key, value): &(&str, String)| match *key {
        "theme" => value == "light" || value == "dark",
        "range_s" => value.parse::<u32>().is_ok(),
        "columns" => value.len() <= 256,
        _ => value.len() <= 64,
    };
    let found = PREFERENCE_KEYS
        .iter()
        .filter_map(preference)
        .filter(is_valid);
    Some(found.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::ManagerRole;

    fn managers() -> Vec<Manager> {
        let one = |index: u32| Manager {
            id: index.to_string(),
            name: format!("manager-{index}"),
            role: ManagerRole::Follower,
            voter: true,
            raft_address: String::new(),
            node_address: String::new(),
            http_address: format!("10.0.0.{index}:9897"),
            version: String::new(),
            matched_index: None,
            behind: None,
            lag_ms: None,
            fsync_p99_ms: None,
            heard_ms: None,
            last_error: None,
        };
        (1..=3).map(one).collect()
    }

    #[test]
    fn other_managers_are_probed_round_robin() {
        let all = managers();
        let probed: Vec<_> = (0..4)
            .map(|attempt| next_candidate(&all, "10.0.0.2:9897", attempt).map(|m| m.name.as_str()))
            .collect();
        let (one, three) = (Some("manager-1"), Some("manager-3"));
        assert_eq!(probed, [one, three, one, three]);
        assert_eq!(next_candidate(&all[..1], "10.0.0.1:9897", 0), None);
        assert_eq!(next_candidate(&[], "10.0.0.1:9897", 0), None);
    }

    #[test]
    fn a_page_from_a_balancer_is_not_direct() {
        assert!(is_direct(&managers(), "10.0.0.3:9897"));
        assert!(!is_direct(&managers(), "krakend.example.org"));
    }

    #[test]
    fn an_ipv6_address_is_the_same_in_every_spelling() {
        let mut all = managers();
        all[0].http_address = "[FD00:0:0::1]:9897".into();
        assert!(is_direct(&all, "[fd00::1]:9897"));
        assert_eq!(next_candidate(&all[..1], "[fd00::1]:9897", 0), None);
        assert!(!is_direct(&all, "[fd00::2]:9897"));
    }

    #[test]
    fn the_location_and_preferences_are_transferred() {
        let preference = |key: &str| match key {
            "theme" => Some("dark".to_owned()),
            "fleet" => Some("edge eu&x".to_owned()),
            _ => None,
        };
        let to = target_url("https:", &managers()[2], "/nodes?state=down", preference);
        assert_eq!(
            to,
            "https://10.0.0.3:9897/nodes?state=down#followed&theme=dark&fleet=edge%20eu%26x"
        );
        let fragment = to.split_once('#').map(|(_, it)| format!("#{it}"));
        let received = parse_preferences(&fragment.unwrap_or_default()).unwrap_or_default();
        assert_eq!(
            received,
            [
                ("theme", "dark".to_owned()),
                ("fleet", "edge eu&x".to_owned())
            ]
        );
    }

    #[test]
    fn the_ticket_is_transferred_but_not_stored_as_a_preference() {
        for theme in [None, Some("dark".to_owned())] {
            let preference = |key: &str| theme.clone().filter(|_| key == "theme");
            let plain = target_url("http:", &managers()[0], "/?q=1", preference);
            let to = with_ticket(&plain, "a_1_2.x-y");
            let (sent_to_server, fragment) = to.split_once("#followed").expect("a fragment");
            assert_eq!(sent_to_server, "http://10.0.0.1:9897/?q=1");
            assert_eq!(parse_ticket(fragment), "a_1_2.x-y");
            let choices: Vec<_> = theme.iter().map(|it| ("theme", it.clone())).collect();
            assert_eq!(
                parse_preferences(&format!("#followed{fragment}")),
                Some(choices)
            );
            assert_eq!(parse_ticket(&plain), "");
        }
    }

    #[test]
    fn an_unrelated_or_invalid_fragment_yields_no_preferences() {
        assert_eq!(parse_preferences(""), None);
        assert_eq!(parse_preferences("#sheet"), None);
        let odd = parse_preferences("#followed&theme=<b>&range_s=x&token=1");
        assert_eq!(odd, Some(Vec::new()));
    }
}
