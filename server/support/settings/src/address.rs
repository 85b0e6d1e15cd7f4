//! Parses hosts and ports leniently: a scheme may precede them, and the brackets around an IPv6 address are optional.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::text::is_invisible;

/// If the last group of an IPv6 address without brackets is below this number, it is unlikely to be meant as a port.
const MIN_LIKELY_PORT: u16 = 1_024;

/// An invalid address. The message says what to write instead.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("the host is missing; write host:port, for instance 192.168.1.100:{default_port}")]
    MissingHost { default_port: u16 },
    #[error("the port is missing; write host:port, for instance {host}:{default_port}")]
    MissingPort { host: String, default_port: u16 },
    #[error("write an address and a port, for instance 127.0.0.1:{default_port}")]
    NotAnIpAddress { default_port: u16 },
    #[error("write a name or an address without a port")]
    NotAHost,
    #[error("write host:port and nothing else, for instance 192.168.1.100:{default_port}")]
    ExtraText { default_port: u16 },
    #[error("{0:?} is not a port: use a number up to 65535")]
    InvalidPort(String),
    #[error("{0:?} is not an IPv6 address")]
    InvalidIpv6(String),
    #[error("write [{address}]:{default_port}")]
    TextAfterBrackets {
        address: Ipv6Addr,
        default_port: u16,
    },
    #[error("{0:?} is neither host:port nor an IPv6 address")]
    TooManyColons(String),
    /// The last group of an IPv6 address without brackets could be a port.
    #[error("it is ambiguous: write [{address}]:{port} or [{whole}]:{default_port}")]
    AmbiguousIpv6 {
        address: Ipv6Addr,
        port: u16,
        whole: Ipv6Addr,
        default_port: u16,
    },
}

/// Normalises an address to `host:port`, using `default_port` if it has no port.
///
/// # Errors
/// The address is invalid. The message says why, and what to write instead.
pub fn host_and_port(input: &str, default_port: u16) -> Result<String, AddressError> {
    let (host, port) = split_host_port(input, default_port)?;
    match host.as_str() {
        "" | "*" => Err(AddressError::MissingHost { default_port }),
        host => Ok(format!("{host}:{}", port.unwrap_or(default_port))),
    }
}

/// Normalises a listen address to `host:port`. For `:port` and `*:port` the host is `wildcard_host`, which must be in brackets if
/// it is IPv6.
///
/// # Errors
/// The address is invalid. The message says why, and what to write instead.
pub fn listen_address(
    input: &str,
    wildcard_host: &str,
    default_port: u16,
) -> Result<String, AddressError> {
    let input = clean(input);
    if input.parse::<u16>().is_ok() {
        return Ok(format!("{wildcard_host}:{input}"));
    }
    let (host, port) = split_host_port(&input, default_port)?;
    let port = port.ok_or_else(|| AddressError::MissingPort {
        host: host.clone(),
        default_port,
    })?;
    match host.as_str() {
        "" | "*" => Ok(format!("{wildcard_host}:{port}")),
        host => Ok(format!("{host}:{port}")),
    }
}

/// Like [`listen_address`], but the host must be an IP address or `localhost`.
///
/// # Errors
/// The address is invalid. The message says why, and what to write instead.
pub fn bind_address(input: &str) -> Result<SocketAddr, AddressError> {
    let wildcard_host = Ipv4Addr::UNSPECIFIED.to_string();
    let default_port = 8080;
    let text = listen_address(input, &wildcard_host, default_port)?;
    let text = match text.strip_prefix("localhost:") {
        Some(port) => format!("{}:{port}", Ipv4Addr::LOCALHOST),
        None => text,
    };
    text.parse()
        .map_err(|_| AddressError::NotAnIpAddress { default_port })
}

/// Parses a host without a port. An IPv6 address is returned in brackets, so that a port can be appended.
///
/// # Errors
/// The host is invalid. The message says why, and what to write instead.
pub fn host(input: &str) -> Result<String, AddressError> {
    let input = clean(input);
    if let Ok(address) = input.parse::<Ipv6Addr>() {
        return Ok(format!("[{address}]"));
    }
    match split_host_port(&input, 0)? {
        (host, None) if host == "*" => Ok(Ipv4Addr::UNSPECIFIED.to_string()),
        (host, None) if !host.is_empty() => Ok(host),
        _ => Err(AddressError::NotAHost),
    }
}

fn clean(input: &str) -> String {
    let visible = input.chars().filter(|it| !is_invisible(*it));
    let visible: String = visible.collect();
    visible.trim().trim_matches(['"', '\'']).trim().to_owned()
}

/// Splits an address into its host, with IPv6 in brackets, and its port, if it has one.
fn split_host_port(input: &str, default_port: u16) -> Result<(String, Option<u16>), AddressError> {
    let input = clean(input);
    let text = input.split_once("://").map_or(&*input, |it| it.1);
    let text = text.strip_suffix('/').unwrap_or(text);
    if text.contains(['/', '@', '?', '#']) || text.contains(char::is_whitespace) {
        return Err(AddressError::ExtraText { default_port });
    }
    let port = |text: &str| {
        let port = text.parse::<u16>();
        port.map_err(|_| AddressError::InvalidPort(text.to_owned()))
    };
    if let Some((address, rest)) = text.strip_prefix('[').and_then(|it| it.split_once(']')) {
        let address: Ipv6Addr = address
            .parse()
            .map_err(|_| AddressError::InvalidIpv6(address.to_owned()))?;
        let port = match rest.strip_prefix(':') {
            Some(rest) => Some(port(rest)?),
            None if rest.is_empty() => None,
            None => {
                return Err(AddressError::TextAfterBrackets {
                    address,
                    default_port,
                });
            }
        };
        return Ok((format!("[{address}]"), port));
    }
    match text.matches(':').count() {
        0 => Ok((text.to_owned(), None)),
        1 => {
            let (host, rest) = text.split_once(':').unwrap_or((text, ""));
            Ok((host.to_owned(), Some(port(rest)?)))
        }
        _ => parse_bare_ipv6(text, default_port),
    }
}

/// Parses an IPv6 address without brackets, whose last group may be meant as a port.
fn parse_bare_ipv6(text: &str, default_port: u16) -> Result<(String, Option<u16>), AddressError> {
    let whole: Option<Ipv6Addr> = text.parse().ok();
    let parts = text.rsplit_once(':').and_then(|(address, port)| {
        let (address, port) = (address.parse::<Ipv6Addr>().ok()?, port.parse::<u16>().ok()?);
        Some((address, port))
    });
    match (whole, parts) {
        (None, None) => Err(AddressError::TooManyColons(text.to_owned())),
        (Some(_), Some((address, port))) if port == default_port => {
            Ok((format!("[{address}]"), Some(port)))
        }
        (Some(whole), Some((address, port))) if port >= MIN_LIKELY_PORT => {
            Err(AddressError::AmbiguousIpv6 {
                address,
                port,
                whole,
                default_port,
            })
        }
        (Some(whole), _) => Ok((format!("[{whole}]"), None)),
        (None, Some((address, port))) => Ok((format!("[{address}]"), Some(port))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_taken_as_it_was_meant() {
        for (input, expected) in [
            ("manager-1:7000", "manager-1:7000"),
            (" manager-1:7000 ", "manager-1:7000"),
            ("manager-1", "manager-1:7000"),
            ("http://manager-1:7100/", "manager-1:7100"),
            ("tcp://10.0.0.1", "10.0.0.1:7000"),
            ("\u{feff}\"10.0.0.1:7000\"", "10.0.0.1:7000"),
            ("[fd00::1]:7100", "[fd00::1]:7100"),
            ("[fd00::1]", "[fd00::1]:7000"),
            ("fd00::1", "[fd00::1]:7000"),
            ("fd00::1:7000", "[fd00::1]:7000"),
            ("2001:db8:0:0:0:0:0:1:7100", "[2001:db8::1]:7100"),
        ] {
            assert_eq!(
                host_and_port(input, 7000).as_deref(),
                Ok(expected),
                "{input:?}"
            );
        }
    }

    #[test]
    fn the_error_for_an_ambiguous_or_invalid_address_says_what_to_write() {
        for (input, expected) in [
            ("fd00::1:7100", "[fd00::1]:7100 or [fd00::1:7100]:7000"),
            ("manager-1:http", "not a port"),
            ("manager-1:70000", "65535"),
            ("http://manager-1:7000/v1", "nothing else"),
            ("a:1 b:2", "nothing else"),
            ("[fd00::1", "neither"),
            ("[manager-1]:7000", "not an IPv6"),
            (":7000", "host is missing"),
            ("", "host is missing"),
        ] {
            let error = host_and_port(input, 7000).expect_err(input).to_string();
            assert!(error.contains(expected), "{input}: {error}");
        }
    }

    #[test]
    fn a_listener_may_leave_its_address_out_and_a_host_has_no_port() {
        let listen = |text| listen_address(text, "[::]", 9897);
        for (input, expected) in [
            (":9897", "[::]:9897"),
            ("*:9897", "[::]:9897"),
            ("9897", "[::]:9897"),
            ("localhost:0", "localhost:0"),
            ("::1:9897", "[::1]:9897"),
        ] {
            assert_eq!(listen(input).as_deref(), Ok(expected), "{input}");
        }
        let error = listen("localhost").expect_err("not a port").to_string();
        assert!(error.contains("host:port"), "{error}");
        let local = bind_address("localhost:7080");
        assert_eq!(local, Ok(SocketAddr::from(([127, 0, 0, 1], 7080))));
        assert!(bind_address("gateway-1:7080").is_err());
        for (input, expected) in [
            ("::", "[::]"),
            ("[fd00::1]", "[fd00::1]"),
            ("fd00::1:7000", "[fd00::1:7000]"),
            ("https://manager-1/", "manager-1"),
            ("10.0.0.1", "10.0.0.1"),
        ] {
            assert_eq!(host(input).as_deref(), Ok(expected), "{input}");
        }
        assert!(host("manager-1:7000").is_err() && host("").is_err());
    }
}
