//! Reads `manager_proxy`. Its URL may hold a password, so no message repeats it.

use krakend_connect::{ForwardProxy, TunnelClient};
use krakend_settings::SettingsError;

use super::load::invalid_value;
use crate::cluster::NodeDialer;

const KEY: &str = "manager_proxy";
const SCHEMES: [&str; 4] = ["http", "https", "socks5", "socks5h"];

pub(super) fn parse(url: Option<&str>) -> Result<NodeDialer, SettingsError> {
    let Some(url) = url.map(str::trim).filter(|url| !url.is_empty()) else {
        return Ok(NodeDialer::Direct);
    };
    let (scheme, authority) = url.split_once("://").unwrap_or(("http", url));
    let is_valid =
        SCHEMES.contains(&scheme.to_lowercase().as_str()) && is_plain_authority(authority);
    match ForwardProxy::parse(url) {
        Some(proxy) if is_valid => Ok(NodeDialer::Proxy(TunnelClient::new(proxy))),
        _ => Err(invalid_value(
            KEY,
            without_credentials(url),
            "use a URL such as http://proxy:3128 or socks5://proxy:1080, with special characters of a password percent-encoded",
        )),
    }
}

/// A URL's parser ends the authority at a `/` in a password, and ignores a port that is out of range.
fn is_plain_authority(authority: &str) -> bool {
    let authority = authority.trim_end_matches('/');
    let address = without_credentials(authority);
    let after_ipv6 = address.rsplit_once(']').map_or(address, |(_, rest)| rest);
    let port = after_ipv6.split_once(':').map(|(_, port)| port);
    !authority.contains(['/', '?', '#']) && port.is_none_or(|port| port.parse::<u16>().is_ok())
}

/// Every user of the machine can read a process's arguments.
pub(super) fn check_flag(url: Option<&str>) -> Result<(), SettingsError> {
    match url {
        Some(url) if url.contains('@') => Err(invalid_value(
            KEY,
            without_credentials(url),
            "a flag would show the password to every user: put the URL into KRAKEND_NODE_MANAGER_PROXY or the settings file",
        )),
        _ => Ok(()),
    }
}

fn without_credentials(url: &str) -> &str {
    url.rsplit_once('@').map_or(url, |(_, address)| address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_that_would_lead_to_another_address_is_rejected() {
        for url in [
            "proxy",
            "http://site:a%2Fb@proxy:3128/",
            "socks5://[::1]:1080",
        ] {
            assert!(parse(Some(url)).is_ok(), "{url}");
        }
        for url in [
            "http://proxy:99999",
            "http://site:12/34@proxy:3128",
            "http://site:a#b@proxy",
        ] {
            assert!(parse(Some(url)).is_err(), "{url}");
        }
    }
}
