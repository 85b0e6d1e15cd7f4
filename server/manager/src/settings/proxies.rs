//! The `trusted_proxies` setting.

use std::net::IpAddr;

use krakend_settings::parse_list;

use super::SettingsError;

/// A CIDR range such as `10.0.0.0/8`, or a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpNetwork {
    address: IpAddr,
    prefix: u32,
}

impl IpNetwork {
    fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix.parse().ok()?)),
            None => (text, None),
        };
        let address = address.trim_start_matches('[').trim_end_matches(']');
        let address: IpAddr = address.parse().ok()?;
        let (_, length) = bits(address);
        let prefix = prefix.unwrap_or(length);
        (prefix <= length).then_some(Self { address, prefix })
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let ((ours, length), (theirs, other)) = (bits(self.address), bits(address));
        // With prefix length 0 all bits are shifted out, so every address of the family matches.
        let differing = (ours ^ theirs).checked_shr(length - self.prefix);
        length == other && differing.unwrap_or(0) == 0
    }
}

/// Returns an address as an integer, and its width in bits.
fn bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (u32::from(address).into(), 32),
        IpAddr::V6(address) => (address.into(), 128),
    }
}

/// Parses the proxies that are trusted to report a request's client address.
pub(super) fn resolve(configured: Option<&[String]>) -> Result<Vec<IpNetwork>, SettingsError> {
    let configured = parse_list(configured.unwrap_or_default()).into_iter();
    configured
        .map(|text| {
            IpNetwork::parse(&text).ok_or(SettingsError::Value {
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
        let network = IpNetwork::parse(network).expect("a network");
        network.contains(address.parse().expect("an address"))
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
