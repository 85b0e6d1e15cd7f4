//! The forward proxies that environment variables configure, parsed as in Go.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::uri::Scheme;
use http::{HeaderValue, Uri};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;

/// The parsed values of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
#[derive(Debug, Default, PartialEq)]
pub struct ForwardProxies {
    http: Option<ForwardProxy>,
    https: Option<ForwardProxy>,
    no_proxy: Vec<NoProxyRule>,
}

#[derive(Debug, PartialEq)]
pub struct ForwardProxy {
    pub kind: ProxyScheme,
    /// The proxy's URL, always with a port and never with credentials.
    pub address: Uri,
    /// The user name and password for the proxy.
    pub credentials: Option<(String, String)>,
    /// The credentials as a `Proxy-Authorization` header value.
    pub authorization: Option<HeaderValue>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyScheme {
    Http,
    Socks,
}

/// One entry of `NO_PROXY`: the hosts that it matches are reached without a proxy.
#[derive(Debug, PartialEq)]
enum NoProxyRule {
    All,
    Network(IpNet),
    Address(IpAddr, Option<u16>),
    Domain {
        /// The domain, with a leading dot.
        suffix: String,
        /// Whether the domain itself matches, in addition to its subdomains.
        includes_apex: bool,
        port: Option<u16>,
    },
}

impl ForwardProxies {
    /// The proxies from this process's environment, which is read only once.
    pub fn from_environment() -> Arc<Self> {
        static PROXIES: LazyLock<Arc<ForwardProxies>> = LazyLock::new(|| {
            Arc::new(ForwardProxies::from_variables(|name| {
                std::env::var(name).ok()
            }))
        });
        PROXIES.clone()
    }

    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let in_either_case = |name: &str| {
            let names = [name.to_owned(), name.to_lowercase()];
            names
                .iter()
                .filter_map(|name| variable(name))
                .find(|value| !value.is_empty())
        };
        let no_proxy = in_either_case("NO_PROXY").unwrap_or_default();
        ForwardProxies {
            http: in_either_case("HTTP_PROXY").and_then(|it| ForwardProxy::parse(&it)),
            https: in_either_case("HTTPS_PROXY").and_then(|it| ForwardProxy::parse(&it)),
            no_proxy: no_proxy.split(',').filter_map(NoProxyRule::parse).collect(),
        }
    }

    /// The proxy that requests to `uri` go through, if any.
    pub fn for_uri(&self, uri: &Uri) -> Option<&ForwardProxy> {
        let is_tls = uri.scheme() == Some(&Scheme::HTTPS);
        let proxy = if is_tls { &self.https } else { &self.http };
        let proxy = proxy.as_ref()?;
        let host = uri.host()?.trim_start_matches('[').trim_end_matches(']');
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let address: Option<IpAddr> = host.parse().ok();
        let is_local = host == "localhost" || address.is_some_and(|it| it.is_loopback());
        let host = host.to_lowercase();
        let is_excluded = |it: &NoProxyRule| it.matches(&host, address, port);
        (!is_local && !self.no_proxy.iter().any(is_excluded)).then_some(proxy)
    }

    /// The `Proxy-Authorization` header that a request to `uri` needs. `None` for HTTPS, where the credentials were sent when the
    /// tunnel was opened.
    pub fn authorization(&self, uri: &Uri) -> Option<&HeaderValue> {
        self.http.as_ref()?.authorization.as_ref()?;
        let is_plain = uri.scheme() == Some(&Scheme::HTTP);
        let proxy = is_plain.then(|| self.for_uri(uri)).flatten()?;
        proxy
            .authorization
            .as_ref()
            .filter(|_| proxy.kind == ProxyScheme::Http)
    }
}

impl ForwardProxy {
    /// Parses a URL such as `http://user:password@proxy:3128`. As in Go, any unknown scheme means HTTP.
    pub fn parse(text: &str) -> Option<Self> {
        let with_scheme = if text.contains("://") {
            text.to_owned()
        } else {
            format!("http://{text}")
        };
        let uri: Uri = with_scheme.parse().ok()?;
        let (kind, scheme, port) = match uri.scheme_str()? {
            "https" => (ProxyScheme::Http, "https", 443),
            "socks5" | "socks5h" => (ProxyScheme::Socks, "http", 1080),
            _ => (ProxyScheme::Http, "http", 80),
        };
        let port = uri.port_u16().unwrap_or(port);
        let credentials = uri
            .authority()?
            .as_str()
            .rsplit_once('@')
            .map(|(credentials, _)| {
                let (name, password) = credentials.split_once(':').unwrap_or((credentials, ""));
                let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
                (decoded(name), decoded(password))
            });
        let authorization = credentials.as_ref().and_then(|(name, password)| {
            let encoded = BASE64_STANDARD.encode(format!("{name}:{password}"));
            let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
            value.set_sensitive(true);
            Some(value)
        });
        Some(ForwardProxy {
            kind,
            address: format!("{scheme}://{}:{port}", uri.host()?).parse().ok()?,
            credentials,
            authorization,
        })
    }
}

impl NoProxyRule {
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim().to_lowercase();
        if text == "*" {
            return Some(NoProxyRule::All);
        }
        if let Ok(network) = text.parse() {
            return Some(NoProxyRule::Network(network));
        }
        if let Ok(address) = text.parse() {
            return Some(NoProxyRule::Address(address, None));
        }
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (&*text, None),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if let Ok(address) = host.parse() {
            return Some(NoProxyRule::Address(address, port));
        }
        let host = host
            .strip_prefix('*')
            .filter(|it| it.starts_with('.'))
            .unwrap_or(host);
        let includes_apex = !host.starts_with('.');
        let dot = if includes_apex { "." } else { "" };
        (!host.is_empty()).then(|| NoProxyRule::Domain {
            suffix: format!("{dot}{host}"),
            includes_apex,
            port,
        })
    }

    fn matches(&self, host: &str, address: Option<IpAddr>, port: u16) -> bool {
        let has_port = |expected: &Option<u16>| expected.is_none_or(|expected| expected == port);
        match self {
            NoProxyRule::All => true,
            NoProxyRule::Network(network) => address.is_some_and(|it| network.contains(&it)),
            NoProxyRule::Address(ip, expected) => address == Some(*ip) && has_port(expected),
            NoProxyRule::Domain {
                suffix,
                includes_apex,
                port,
            } => {
                let is_apex = *includes_apex && suffix.strip_prefix('.') == Some(host);
                address.is_none() && (is_apex || host.ends_with(suffix)) && has_port(port)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(variables: &[(&str, &str)]) -> ForwardProxies {
        ForwardProxies::from_variables(|name| {
            let found = variables.iter().find(|(key, _)| *key == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn no_proxy_rules_match_as_in_go() {
        let excluded = "foo.com, .bar.com,*.baz.com, 10.0.0.0/8,192.168.1.1:81,port.com:8080, ::1";
        let proxies = proxies(&[("HTTP_PROXY", "p:3128"), ("no_proxy", excluded)]);
        for (url, is_proxied) in [
            ("http://foo.com/", false),
            ("http://a.FOO.com/", false),
            ("http://xfoo.com/", true),
            ("http://bar.com/", true),
            ("http://a.bar.com/", false),
            ("http://a.baz.com/", false),
            ("http://baz.com/", true),
            ("http://10.9.8.7/", false),
            ("http://11.9.8.7/", true),
            ("http://192.168.1.1/", true),
            ("http://192.168.1.1:81/", false),
            ("http://port.com/", true),
            ("http://port.com:8080/", false),
            ("http://localhost:1/", false),
            ("http://127.0.0.2/", false),
            ("http://[::1]/", false),
            ("https://other.com/", false),
        ] {
            let uri: Uri = url.parse().expect(url);
            assert_eq!(proxies.for_uri(&uri).is_some(), is_proxied, "{url}");
        }
        let all_excluded = ForwardProxies {
            no_proxy: vec![NoProxyRule::All],
            ..proxies
        };
        assert_eq!(
            all_excluded.for_uri(&Uri::from_static("http://bar.com")),
            None
        );
    }

    #[test]
    fn proxies_are_named_in_short_or_in_full() {
        let proxies = proxies(&[
            ("HTTP_PROXY", ""),
            ("http_proxy", "u:p%40@proxy"),
            ("HTTPS_PROXY", "socks5://s"),
        ]);
        let plain = Uri::from_static("http://a.com");
        let http = proxies.for_uri(&plain).expect("a proxy");
        assert_eq!(
            (http.kind, http.address.to_string()),
            (ProxyScheme::Http, "http://proxy:80/".into())
        );
        assert_eq!(http.credentials, Some(("u".into(), "p@".into())));
        assert_eq!(
            proxies.authorization(&plain).expect("a login"),
            "Basic dTpwQA=="
        );
        let secure = Uri::from_static("https://a.com");
        let https = proxies.for_uri(&secure).expect("a proxy");
        assert_eq!(
            (https.kind, https.address.port_u16()),
            (ProxyScheme::Socks, Some(1080))
        );
        assert_eq!(proxies.authorization(&secure), None);
    }
}
