//! Checks the managers' URLs, and keeps tokens off the network in clear text.

use std::net::IpAddr;

use anyhow::bail;

pub const HTTPS_ADVICE: &str = "An http:// server on another machine is contacted with HTTPS. If it has none, and you trust the network with your token, pass --allow-http";

/// Returns the URL to contact. A manager serves HTTPS on the port of plain HTTP, so only the scheme changes.
pub fn resolve(server: &str, allows_http: bool) -> anyhow::Result<String> {
    // Checked first, because the other messages quote the address.
    if server.contains('@') {
        bail!("--server takes no user or password: pass a token with --token-file");
    }
    match server.split_once("://") {
        Some(("http", rest)) if !allows_http && !is_loopback(server) => {
            Ok(format!("https://{rest}"))
        }
        Some(("http" | "https", _)) => Ok(server.into()),
        _ => bail!("--server {server}: write http://HOST:PORT or https://HOST:PORT"),
    }
}

fn is_loopback(server: &str) -> bool {
    let uri: http::Uri = server.parse().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_stays_on_this_machine_unless_it_is_allowed() {
        for local in [
            "http://localhost:9897",
            "http://127.0.5.1:1/",
            "http://[::1]:9897",
        ] {
            assert_eq!(resolve(local, false).unwrap(), local);
        }
        for host in [
            "m1:9897",
            "192.0.2.1:9897",
            "localhost.example.org",
            "[fd00::1]:9897",
        ] {
            let plain = format!("http://{host}");
            assert_eq!(resolve(&plain, false).unwrap(), format!("https://{host}"));
            assert_eq!(resolve(&plain, true).unwrap(), plain);
        }
        assert!(resolve("m1:9897", false).is_err());
    }
}
