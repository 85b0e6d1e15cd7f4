//! The `trusted_proxies` setting.

use krakend_forwarded::{IpNet, parse_network};
use krakend_settings::parse_list;

use super::SettingsError;

/// Parses the proxies that are trusted to report a request's client address.
pub(super) fn resolve(configured: Option<&[String]>) -> Result<Vec<IpNet>, SettingsError> {
    let configured = parse_list(configured.unwrap_or_default()).into_iter();
    configured
        .map(|text| {
            parse_network(&text.replace(['[', ']'], "")).ok_or(SettingsError::Value {
                key: "trusted_proxies",
                value: text,
                reason: "write addresses or networks, for instance 192.168.1.5 or 10.0.0.0/8"
                    .into(),
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contains(network: &str, address: &str) -> bool {
        let networks = resolve(Some(&[network.into()])).expect("a network");
        krakend_forwarded::is_in_networks(address.parse().expect("an address"), &networks)
    }

    #[test]
    fn a_network_has_the_addresses_that_begin_as_it_does() {
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("192.168.1.5", "192.168.1.5", "192.168.1.4"),
            ("172.16.5.1/12", "172.31.255.255", "172.32.0.0"),
            ("fd00::/8", "fdff::1", "fe00::1"),
            ("2001:db8::1", "2001:db8::1", "2001:db8::2"),
            ("[2001:db8::1]", "2001:db8::1", "2001:db8::2"),
            ("0.0.0.0/0", "1.2.3.4", "::1"),
            ("::/0", "::1", "1.2.3.4"),
        ] {
            assert!(contains(network, inside), "{inside} is in {network}");
            assert!(!contains(network, outside), "{outside} is not in {network}");
        }
    }

    #[test]
    fn what_is_no_network_is_refused_by_name() {
        for text in ["proxy", "10.0.0.0/33", "10.0.0.0/", "::/129", "10.0.0/8"] {
            let error = resolve(Some(&[text.into()])).expect_err(text);
            assert!(error.to_string().contains("trusted_proxies"), "{error}");
        }
    }
}
