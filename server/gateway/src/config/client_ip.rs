//! Determines the client's IP address: the connection's peer, or the address that a trusted proxy reports.

use std::net::{IpAddr, SocketAddr};

use http::header::CONNECTION;
use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use serde_json::{Map, Value};

use crate::header_values;

/// The router options that determine the client's address, interpreted as gin does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIpRules {
    /// The headers that carry the client's address; the first valid one wins. Repeated lines of a header form one list.
    headers: Vec<HeaderName>,
    /// The networks of trusted proxies. `None` trusts every peer.
    trusted: Option<Vec<IpNet>>,
    /// Whether `X-Appengine-Remote-Addr` takes precedence.
    app_engine: bool,
    /// Whether an entry may have a port or brackets, as from Azure's Application Gateway. Gin takes such an entry for invalid.
    accepts_ports: bool,
}

impl Default for ClientIpRules {
    fn default() -> Self {
        Self {
            headers: vec![
                HeaderName::from_static("x-forwarded-for"),
                HeaderName::from_static("x-real-ip"),
            ],
            trusted: None,
            app_engine: false,
            accepts_ports: false,
        }
    }
}

impl ClientIpRules {
    /// Reads the rules from the configuration's `router` section.
    pub fn read(router: &Map<String, Value>) -> Self {
        let mut rules = Self {
            app_engine: router.get("app_engine") == Some(&Value::Bool(true)),
            ..Self::default()
        };
        let mut headers = strings(router, "remote_ip_headers").peekable();
        if headers.peek().is_some() {
            rules.headers = headers.filter_map(|name| name.parse().ok()).collect();
        }
        if router.get("forwarded_by_client_ip") == Some(&Value::Bool(false)) {
            rules.headers.clear();
        }
        let mut proxies = proxies(router).peekable();
        if proxies.peek().is_some() {
            let networks = proxies.map_while(|(_, network)| network);
            rules.trusted = Some(networks.collect());
        }
        rules
    }

    /// Whether `trusted_proxies` is set. Without it, any client can name its own address.
    pub(crate) fn has_trusted_proxies(&self) -> bool {
        self.trusted.is_some()
    }

    pub(crate) fn is_listed_proxy(&self, peer: SocketAddr) -> bool {
        self.has_trusted_proxies() && self.trusts(peer.ip().to_canonical())
    }

    /// The rules for a rate limit, where an unread entry would put all clients into their proxy's bucket. With `header`, the
    /// proxies name the client in that header alone.
    pub(crate) fn for_limit(&self, header: Option<HeaderName>) -> Self {
        Self {
            app_engine: self.app_engine && header.is_none(),
            headers: header.map_or_else(|| self.headers.clone(), |it| vec![it]),
            trusted: self.trusted.clone(),
            accepts_ports: true,
        }
    }

    /// The rules for deciding about access. Unlike the router's, they trust no proxy by default.
    pub(crate) fn for_access_check(&self) -> Self {
        Self {
            headers: self.headers.clone(),
            trusted: Some(self.trusted.clone().unwrap_or_default()),
            app_engine: false,
            accepts_ports: true,
        }
    }

    pub(crate) fn with_overrides(
        self,
        trusted: Option<Vec<IpNet>>,
        headers: Option<Vec<HeaderName>>,
    ) -> Self {
        Self {
            trusted: trusted.or(self.trusted),
            headers: headers.unwrap_or(self.headers),
            ..self
        }
    }

    /// Returns the client's address for a request that arrived from `peer`.
    pub fn resolve(&self, headers: &HeaderMap, peer: SocketAddr) -> IpAddr {
        if self.app_engine
            && let Some(value) = headers.get("x-appengine-remote-addr")
            && let Some(address) = value.to_str().ok().and_then(|it| it.parse().ok())
        {
            return address;
        }
        let peer = peer.ip().to_canonical();
        if !self.trusts(peer) {
            return peer;
        }
        let mut lists = self
            .headers
            .iter()
            .filter(|name| header_values::contains(headers, name));
        let found = lists.find_map(|name| self.client_from_header(headers, name));
        found.unwrap_or(peer)
    }

    /// Like [`Self::resolve`], for deciding about access. `None` if a trusted proxy has named the
    /// client unreadably, or the client has had the header removed: the proxy's own address, or a
    /// further header, must not take its place.
    pub(crate) fn resolve_strictly(&self, headers: &HeaderMap, peer: SocketAddr) -> Option<IpAddr> {
        let peer = peer.ip().to_canonical();
        if !self.trusts(peer) {
            return Some(peer);
        }
        let was_sent = |name: &&HeaderName| {
            headers.contains_key(*name)
                || header_values::has_token(headers, CONNECTION, name.as_str())
        };
        match self.headers.iter().find(was_sent) {
            Some(name) => self.client_from_header(headers, name),
            None => Some(peer),
        }
    }

    /// Returns the last address in the header that is not a trusted proxy, or the first address if all are trusted. Gives up at
    /// an invalid entry, because the entries before it may be forged.
    fn client_from_header(&self, headers: &HeaderMap, name: &HeaderName) -> Option<IpAddr> {
        let mut first = None;
        for entry in header_values::items(headers, name, b',').rev() {
            let entry = str::from_utf8(entry).ok()?;
            let address = self.parse_entry(entry)?.to_canonical();
            if !self.trusts(address) {
                return Some(address);
            }
            first = Some(address);
        }
        first
    }

    fn parse_entry(&self, entry: &str) -> Option<IpAddr> {
        if !self.accepts_ports {
            return entry.parse().ok();
        }
        match entry.parse::<SocketAddr>() {
            Ok(with_port) => Some(with_port.ip()),
            Err(_) => crate::dns::literal_address(entry),
        }
    }

    fn trusts(&self, address: IpAddr) -> bool {
        let networks = self.trusted.as_ref();
        networks.is_none_or(|networks| networks.iter().any(|it| it.contains(&address)))
    }
}

/// The first entry of `trusted_proxies` that is not a valid address or network. KrakenD trusts neither that entry nor those after
/// it.
pub(super) fn first_invalid_proxy(router: &Map<String, Value>) -> Option<&str> {
    let mut proxies = proxies(router);
    proxies.find_map(|(text, network)| network.is_none().then_some(text))
}

fn proxies(router: &Map<String, Value>) -> impl Iterator<Item = (&str, Option<IpNet>)> {
    strings(router, "trusted_proxies").map(|text| (text, parse_network(text)))
}

fn strings<'a>(router: &'a Map<String, Value>, key: &'static str) -> impl Iterator<Item = &'a str> {
    let list = router.get(key).and_then(Value::as_array);
    list.into_iter().flatten().filter_map(Value::as_str)
}

/// Parses a CIDR network, or a single address as a one-host network.
pub(crate) fn parse_network(text: &str) -> Option<IpNet> {
    let network = if text.contains('/') {
        text.parse().ok()?
    } else {
        IpNet::from(text.parse::<IpAddr>().ok()?)
    };
    // Addresses are compared in their canonical form, so `::ffff:10.0.0.0/104` is `10.0.0.0/8`.
    let address = network.addr().to_canonical();
    match network.prefix_len().checked_sub(96) {
        Some(prefix_length) if address.is_ipv4() => IpNet::new(address, prefix_length).ok(),
        _ => Some(network),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_of_access_reads_an_address_with_brackets_or_a_port() {
        let rules = ClientIpRules::default().for_access_check();
        for entry in ["::1", "[::1]", "[::1]:44"] {
            assert_eq!(rules.parse_entry(entry), "::1".parse().ok(), "{entry}");
        }
    }

    #[test]
    fn only_trusted_proxies_name_clients() {
        let trust_all = "{}";
        let trust_none = r#"{"forwarded_by_client_ip": false}"#;
        let local = r#"{"trusted_proxies": ["127.0.0.1", "10.0.0.0/8"]}"#;
        let with_invalid_entry = r#"{"trusted_proxies": ["127.0.0.1", "10.0.0.0/40", "10.0.0.1"]}"#;
        let custom_header = r#"{"remote_ip_headers": ["X-Client"]}"#;
        for (router, peer, lines, expected) in [
            (trust_all, "10.0.0.1", &[][..], "10.0.0.1"),
            (trust_all, "10.0.0.1", &["9.9.9.9, 10.0.0.7"], "9.9.9.9"),
            (trust_all, "10.0.0.1", &["6.6.6.6", "9.9.9.9"], "6.6.6.6"),
            (trust_all, "10.0.0.1", &["not an address"], "10.0.0.1"),
            (trust_all, "::ffff:10.0.0.1", &[], "10.0.0.1"),
            (trust_none, "10.0.0.1", &["9.9.9.9"], "10.0.0.1"),
            (custom_header, "10.0.0.1", &["9.9.9.9"], "10.0.0.1"),
            (local, "192.0.2.1", &["9.9.9.9"], "192.0.2.1"),
            (
                local,
                "10.0.0.1",
                &["1.1.1.1, 9.9.9.9, 10.2.2.2"],
                "9.9.9.9",
            ),
            (
                local,
                "127.0.0.1",
                &["6.6.6.6", "9.9.9.9", "10.0.0.2"],
                "9.9.9.9",
            ),
            (
                local,
                "127.0.0.1",
                &["6.6.6.6", "unknown", "10.0.0.2"],
                "127.0.0.1",
            ),
            (with_invalid_entry, "127.0.0.1", &["9.9.9.9"], "9.9.9.9"),
            (with_invalid_entry, "10.0.0.1", &["9.9.9.9"], "10.0.0.1"),
        ] {
            let options: Value = serde_json::from_str(router).expect("JSON");
            let rules = ClientIpRules::read(options.as_object().expect("an object"));
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", line.parse().expect("a header"));
            }
            let peer = SocketAddr::new(peer.parse().expect("an address"), 1);
            let found = rules.resolve(&headers, peer).to_string();
            assert_eq!(found, expected, "{router} {peer} {lines:?}");
        }
    }
}
