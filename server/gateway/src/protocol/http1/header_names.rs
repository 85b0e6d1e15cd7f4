//! Converts header names from and to their spelling in HTTP/1. A table spares the common names an allocation and the change of
//! case.

use http::HeaderName;

macro_rules! common_names {
    ($($capitalised:literal => $lowercase:literal,)*) => {
        /// Returns `None` for an invalid name.
        pub(super) fn parse(name: &str) -> Option<HeaderName> {
            match name {
                $($capitalised => Some(const { HeaderName::from_static($lowercase) }),)*
                other => HeaderName::from_bytes(other.as_bytes()).ok(),
            }
        }

        /// Writes the name and its colon, capitalised as in Go (`X-Request-Id`), because some scripts depend on that spelling.
        pub(super) fn write(name: &HeaderName, out: &mut Vec<u8>) {
            match name.as_str() {
                $($lowercase => out.extend_from_slice(concat!($capitalised, ": ").as_bytes()),)*
                other => write_capitalised(other.as_bytes(), out),
            }
        }

        #[cfg(test)]
        const COMMON_NAMES: &[&str] = &[$($capitalised),*];
    };
}

common_names! {
    "Accept" => "accept",
    "Accept-Encoding" => "accept-encoding",
    "Accept-Language" => "accept-language",
    "Accept-Ranges" => "accept-ranges",
    "Authorization" => "authorization",
    "Cache-Control" => "cache-control",
    "Connection" => "connection",
    "Content-Length" => "content-length",
    "Content-Type" => "content-type",
    "Cookie" => "cookie",
    "Date" => "date",
    "Etag" => "etag",
    "Host" => "host",
    "Last-Modified" => "last-modified",
    "Origin" => "origin",
    "Priority" => "priority",
    "Referer" => "referer",
    "Sec-Ch-Ua" => "sec-ch-ua",
    "Sec-Ch-Ua-Mobile" => "sec-ch-ua-mobile",
    "Sec-Ch-Ua-Platform" => "sec-ch-ua-platform",
    "Sec-Fetch-Dest" => "sec-fetch-dest",
    "Sec-Fetch-Mode" => "sec-fetch-mode",
    "Sec-Fetch-Site" => "sec-fetch-site",
    "Server" => "server",
    "Traceparent" => "traceparent",
    "User-Agent" => "user-agent",
    "X-Forwarded-For" => "x-forwarded-for",
    "X-Forwarded-Host" => "x-forwarded-host",
    "X-Forwarded-Proto" => "x-forwarded-proto",
    "X-Krakend" => "x-krakend",
    "X-Krakend-Completed" => "x-krakend-completed",
    "X-Krakend-Node-Client" => "x-krakend-node-client",
    "X-Request-Id" => "x-request-id",
}

fn write_capitalised(name: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(name);
    if let Some((first, rest)) = out[start..].split_first_mut() {
        first.make_ascii_uppercase();
        for (letter, previous) in rest.iter_mut().zip(name) {
            if *previous == b'-' {
                letter.make_ascii_uppercase();
            }
        }
    }
    out.extend_from_slice(b": ");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_agrees_with_the_general_conversion() {
        for spelling in COMMON_NAMES {
            let name = parse(spelling).expect("a name");
            assert_eq!(name.as_str(), spelling.to_lowercase());
            let mut general = Vec::new();
            write_capitalised(name.as_ref(), &mut general);
            let mut written = Vec::new();
            write(&name, &mut written);
            assert_eq!(written, general, "{spelling}");
        }
    }
}
