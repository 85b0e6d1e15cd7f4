//! Determines the client's IP address: the connection's peer, or the address that a trusted proxy reports.

use std::net::{IpAddr, SocketAddr};

use http::header::CONNECTION;
use http::{HeaderMap, HeaderName};
use krakend_forwarded::{
    AddressSyntax, ForwardedClient, IpNet, forwarded_client, is_in_networks, parse_network,
};
use serde_json::{Map, Value};

use super::node_members;

/// The router options that determine the client's address, interpreted as gin does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIpRules {
    /// The headers that carry the client's address; the first valid one wins. Repeated lines of a header form one list.
    headers: Vec<HeaderName>,
    /// The networks of trusted proxies. `None` trusts every peer.
    trusted: Option<Vec<IpNet>>,
    /// Whether `X-Appengine-Remote-Addr` takes precedence.
    app_engine: bool,
    syntax: AddressSyntax,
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
            syntax: AddressSyntax::Bare,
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

    /// Takes the node's setting `trusted_proxies` from the document's root, unless the router has its own.
    #[must_use]
    pub fn with_node_setting(mut self, root: &Map<String, Value>) -> Self {
        if self.trusted.is_none() && root.contains_key(node_members::TRUSTED_PROXIES) {
            let listed = strings(root, node_members::TRUSTED_PROXIES);
            self.trusted = Some(listed.filter_map(parse_network).collect());
        }
        self
    }

    /// Whether the rules say who may name the client, which may be nobody.
    pub(crate) fn names_proxies(&self) -> bool {
        self.has_trusted_proxies() || self.headers.is_empty()
    }

    /// Whether `trusted_proxies` is set. Without it, any client can name its own address.
    pub(crate) fn has_trusted_proxies(&self) -> bool {
        self.trusted.is_some()
    }

    /// Whether a listed network has every address, so that every client counts as a proxy.
    pub(crate) fn trusts_everybody(&self) -> bool {
        let mut networks = self.trusted.iter().flatten();
        !self.headers.is_empty() && networks.any(|network| network.prefix_len() == 0)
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
            syntax: AddressSyntax::WithPort,
        }
    }

    /// The rules for deciding about access. Unlike the router's, they trust no proxy by default.
    pub(crate) fn for_access_check(&self) -> Self {
        Self {
            headers: self.headers.clone(),
            trusted: Some(self.trusted.clone().unwrap_or_default()),
            app_engine: false,
            syntax: AddressSyntax::WithPort,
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
            .filter(|name| headers.keys().any(|sent| sent == *name));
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
            let lines = headers.get_all(CONNECTION).into_iter();
            let mut removed = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
            headers.contains_key(*name)
                || removed.any(|option| option.trim_ascii().eq_ignore_ascii_case(name.as_ref()))
        };
        match self.headers.iter().find(was_sent) {
            Some(name) => self.client_from_header(headers, name),
            None => Some(peer),
        }
    }

    fn client_from_header(&self, headers: &HeaderMap, name: &HeaderName) -> Option<IpAddr> {
        match forwarded_client(headers, name, self.syntax, |address| self.trusts(address)) {
            ForwardedClient::Found(client) => Some(client),
            ForwardedClient::Unknown { .. } => None,
        }
    }

    fn trusts(&self, address: IpAddr) -> bool {
        let networks = self.trusted.as_ref();
        networks.is_none_or(|networks| is_in_networks(address, networks))
    }
}

/// The header in which proxies name the client for one rate limit, with the option `key`. KrakenD takes
/// its first address, which the client can write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressHeader {
    pub name: HeaderName,
    rules: ClientIpRules,
}

impl AddressHeader {
    /// Returns `None` if the rules trust every peer.
    pub(crate) fn new(name: &HeaderName, rules: &ClientIpRules) -> Option<Self> {
        rules.has_trusted_proxies().then(|| Self {
            name: name.clone(),
            rules: rules.for_limit(Some(name.clone())),
        })
    }

    /// Returns `None` if the request lacks the header.
    pub fn resolve(&self, headers: &HeaderMap, peer: SocketAddr) -> Option<IpAddr> {
        let is_sent = headers.contains_key(&self.name);
        is_sent.then(|| self.rules.resolve(headers, peer))
    }
}

/// The first entry of `trusted_proxies` that is not a valid address or network. KrakenD trusts neither that entry nor those after
/// it.
pub fn first_invalid_proxy(router: &Map<String, Value>) -> Option<&str> {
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

#[cfg(test)]
mod tests {
    use super::*;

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
