//! The sampled names of headers, query parameters and CORS requests.

use std::time::Duration;

use krakend_gateway::samples::{SampleDetail, SampleOptions};
use krakend_usage::InputCounts;
use serde_json::{Value, json};

use crate::raw::read_head;
use crate::support::{MockBackend, TestGateway, wait_until};

struct SamplingGateway {
    gateway: TestGateway,
    _backend: MockBackend,
}

impl SamplingGateway {
    async fn start(lists: Value, detail: SampleDetail) -> Self {
        let backend = MockBackend::start().await;
        let mut endpoint = lists;
        endpoint["endpoint"] = json!("/{path}");
        endpoint["backend"] = json!([{"url_pattern": "/{path}"}]);
        let cors = r#""security/cors": {"allow_origins": ["https://shop.example"], "allow_methods": ["PUT"], "allow_headers": ["X-Trace"]}"#;
        let gateway = TestGateway::unconfigured();
        gateway.apply_service(&backend, cors, &endpoint.to_string());
        gateway.statistics.sampler().enable(SampleOptions {
            detail,
            slow_threshold: Duration::MAX,
        });
        Self {
            gateway,
            _backend: backend,
        }
    }

    fn begin_round(&self) {
        self.gateway.statistics.sampler().begin_input_round();
    }

    async fn send(&self, target: &str, headers: &str) {
        let counted = || {
            let endpoints = self.gateway.statistics.snapshot().endpoints;
            endpoints
                .iter()
                .map(|endpoint| endpoint.requests())
                .sum::<u64>()
        };
        let before = counted();
        let request = format!("{target} HTTP/1.1\r\nHost: x\r\n{headers}\r\n");
        read_head(&mut self.gateway.write(&request).await)
            .await
            .unwrap();
        wait_until("the request is counted", || counted() > before).await;
    }

    fn take_counts(&self) -> InputCounts {
        let mut counts = InputCounts::default();
        for endpoint in self.gateway.statistics.take_interval().endpoints {
            counts.merge(endpoint.inputs);
        }
        counts
    }
}

fn names(counts: &InputCounts) -> Vec<&str> {
    counts.names.keys().map(|name| name.text.as_str()).collect()
}

#[tokio::test]
async fn one_successful_request_of_a_round_contributes_its_forwarded_names() {
    let lists =
        json!({"input_query_strings": ["page", "sort", "size"], "input_headers": ["X-Tenant"]});
    let gateway = SamplingGateway::start(lists, SampleDetail::Off).await;
    gateway.begin_round();
    gateway
        .send(
            "GET /user?p%61ge=1&page=2&other=3",
            "X-TENANT: a\r\nX-Other: b\r\n",
        )
        .await;
    gateway.send("GET /user?sort=1", "").await;
    gateway.begin_round();
    gateway.send("GET /fails?size=1", "").await;

    let counts = gateway.take_counts();
    assert_eq!(names(&counts), ["x-tenant", "page"]);
    assert_eq!(counts.requests, 1);
    assert!(counts.names.values().all(|count| count.requests == 1));
}

#[tokio::test]
async fn a_name_under_a_wildcard_needs_two_clients_and_request_samples() {
    for (detail, expected) in [
        (SampleDetail::Full, &["common"][..]),
        (SampleDetail::Off, &[]),
    ] {
        let gateway = SamplingGateway::start(json!({"input_query_strings": ["*"]}), detail).await;
        for (client, own) in [(1, "ada"), (1, "ada"), (2, "bob")] {
            gateway.begin_round();
            let target = format!("GET /user?common=1&{own}&%3Cb%3E");
            gateway
                .send(&target, &format!("X-Forwarded-For: 192.0.2.{client}\r\n"))
                .await;
        }
        assert_eq!(names(&gateway.take_counts()), expected);
    }
}

#[tokio::test]
async fn only_preflights_that_cors_allows_are_counted() {
    let gateway = SamplingGateway::start(json!({}), SampleDetail::Full).await;
    for origin in ["https://other.example", "https://shop.example"] {
        gateway.begin_round();
        let headers = format!(
            "Origin: {origin}\r\nAccess-Control-Request-Method: PUT\r\nAccess-Control-Request-Headers: x-trace\r\n"
        );
        gateway.send("OPTIONS /user", &headers).await;
    }
    let counts = gateway.gateway.statistics.take_interval().cors_inputs;
    assert_eq!(names(&counts), ["https://shop.example", "PUT", "x-trace"]);
    assert_eq!(counts.requests, 1);
}
