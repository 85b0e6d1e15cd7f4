//! `check -d`: the configuration as the gateway interprets it, with defaults and inherited values filled in.

use krakend_gateway::{BackendConfig, EndpointConfig, ServiceConfig};
use krakend_redact::without_secrets;

/// Level 1 lists the endpoints and their backends, and level 2 adds the settings of each.
pub fn dump(config: &ServiceConfig, level: u8, indent: &str) -> String {
    let mut lines = vec![
        "Global settings".to_owned(),
        format!("{indent}Name: {}", config.name),
        format!("{indent}Version: {}", config.syntax.number()),
        format!("{indent}Port: {}", config.port),
        format!("{} API endpoint(s):", config.endpoints.len()),
    ];
    let mut add = |depth: usize, line: String| lines.push(indent.repeat(depth) + &line);
    for endpoint in &config.endpoints {
        add(1, format!("- {} {}", endpoint.method, endpoint.endpoint));
        if level > 1 {
            endpoint_settings(endpoint)
                .into_iter()
                .for_each(|line| add(2, line));
        }
        for backend in &endpoint.backends {
            let (method, pattern) = (&backend.method, &backend.url_pattern);
            add(
                2,
                without_secrets(&format!(
                    "[+] {method} {pattern} at {}",
                    backend.hosts.join(", ")
                )),
            );
            if level > 1 {
                backend_settings(backend)
                    .into_iter()
                    .for_each(|line| add(3, line));
            }
        }
    }
    lines.join("\n")
}

fn endpoint_settings(endpoint: &EndpointConfig) -> [String; 5] {
    [
        format!("Timeout: {:?}", endpoint.timeout),
        format!("Cache TTL: {:?}", endpoint.cache_ttl),
        format!("Output encoding: {:?}", endpoint.output_encoding),
        format!("Input headers: {:?}", endpoint.input_headers),
        format!("Input query strings: {:?}", endpoint.input_query_strings),
    ]
}

fn backend_settings(backend: &BackendConfig) -> [String; 5] {
    [
        format!("Encoding: {:?}", backend.encoding),
        format!("Target: {:?}", backend.target),
        format!("Allow: {:?}, deny: {:?}", backend.allow, backend.deny),
        format!("Mapping: {:?}", backend.mapping),
        format!("Group: {:?}", backend.group),
    ]
}
