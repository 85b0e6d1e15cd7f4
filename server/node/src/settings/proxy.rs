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
    let scheme = url.split_once("://").map_or("http", |(scheme, _)| scheme);
    match ForwardProxy::parse(url) {
        Some(proxy) if SCHEMES.contains(&scheme.to_lowercase().as_str()) => {
            Ok(NodeDialer::Proxy(TunnelClient::new(proxy)))
        }
        _ => Err(invalid_value(
            KEY,
            without_credentials(url),
            "use a URL such as http://proxy:3128 or socks5://proxy:1080, with special characters of a password percent-encoded",
        )),
    }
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
