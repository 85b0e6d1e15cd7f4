//! The KrakenD configurations that the scenario publishes, and the expected response of each endpoint.

use serde_json::{Value, json};

/// The endpoints, which all use GET. The ledger identifies an endpoint by its index here.
pub const ENDPOINTS: [SampleEndpoint; 5] = [
    SampleEndpoint {
        pattern: "/users/{id}",
        backends: &["/users/{id}"],
    },
    SampleEndpoint {
        pattern: "/home/{id}",
        backends: &["/users/{id}", "/orders/{id}"],
    },
    SampleEndpoint {
        pattern: "/documents/{name}",
        backends: &["/documents/{name}"],
    },
    SampleEndpoint {
        pattern: "/version",
        backends: &["/versions"],
    },
    SampleEndpoint {
        pattern: "/slow",
        backends: &["/slow"],
    },
];
/// The indexes of the endpoints that receive steady traffic.
pub const STEADY_ENDPOINTS: std::ops::Range<usize> = 0..4;
/// The index of the endpoint that returns the version a node serves.
pub const VERSION_ENDPOINT: usize = 3;
/// The index of the endpoint that takes one second to respond.
pub const SLOW_ENDPOINT: usize = 4;

/// One endpoint of the configuration.
#[derive(Debug)]
pub struct SampleEndpoint {
    pub pattern: &'static str,
    /// URL patterns of its backends; the query is not part of them.
    pub backends: &'static [&'static str],
}

impl SampleEndpoint {
    /// A path that the endpoint serves.
    pub fn path(&self, id: u64) -> String {
        self.pattern
            .replace("{id}", &id.to_string())
            .replace("{name}", &format!("document-{id}"))
    }

    /// Whether `body` is the expected gateway response for [`SampleEndpoint::path`].
    pub fn is_expected_body(&self, id: u64, body: &Value) -> bool {
        match self.pattern {
            "/users/{id}" => body["user_id"] == id && body.get("order_id").is_none(),
            "/home/{id}" => body["user_id"] == id && body["order_id"] == id,
            "/documents/{name}" => body["name"] == format!("document-{id}"),
            "/version" => body["version"].is_u64(),
            _ => body["slow"] == true,
        }
    }
}

/// Builds version `number` of the configuration, in which all endpoints proxy to `backend` (`http://host:port`).
pub fn version(number: u64, backend: &str) -> Value {
    let endpoints: Vec<Value> = ENDPOINTS
        .iter()
        .map(|endpoint| endpoint_config(endpoint, number))
        .collect();
    json!({
        "version": 3,
        "name": format!("Sample, version {number}"),
        "timeout": "5s",
        "host": [backend],
        "endpoints": endpoints,
    })
}

fn endpoint_config(endpoint: &SampleEndpoint, number: u64) -> Value {
    let is_no_op = endpoint.pattern.starts_with("/documents");
    let mut backends = Vec::new();
    for pattern in endpoint.backends {
        // The only behaviour that differs between versions: `/version` fetches a different backend document in each.
        let suffix = if endpoint.pattern == "/version" {
            format!("/{number}")
        } else {
            String::new()
        };
        let mut backend = json!({"url_pattern": format!("{pattern}{suffix}")});
        if is_no_op {
            backend["encoding"] = "no-op".into();
        }
        backends.push(backend);
    }
    let mut document = json!({"endpoint": endpoint.pattern, "method": "GET", "backend": backends});
    if is_no_op {
        document["output_encoding"] = "no-op".into();
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_differ_only_where_they_say_their_number() {
        let (one, two) = (
            version(1, "http://h:1").to_string(),
            version(2, "http://h:1").to_string(),
        );
        assert_eq!(
            one.replace("version 1", "version 2")
                .replace("/versions/1", "/versions/2"),
            two
        );
    }
}
