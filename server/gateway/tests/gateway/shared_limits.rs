//! Tests the fleet's rate limits and the tiers on one gateway. `krakend-limiter` tests how nodes share them.

use hyper::Request;
use serde_json::{Value, json};

use crate::support::{MockBackend, TestGateway, TestResponse, client, send};

const SHARED: &str = "qos/ratelimit/router/redis";

struct LimitedGateway {
    backend: MockBackend,
    gateway: TestGateway,
}

impl LimitedGateway {
    async fn start(service: &Value, endpoint: &Value) -> Self {
        let limited = Self {
            backend: MockBackend::start().await,
            gateway: TestGateway::unconfigured(),
        };
        limited.apply(service, endpoint);
        limited
    }

    /// Serves `/a` with the namespaces of `endpoint`, and `/open` without any.
    fn apply(&self, service: &Value, endpoint: &Value) {
        let backend = json!([{"url_pattern": "/user"}]);
        let document = json!({
            "version": 3,
            "host": [format!("http://{}", self.backend.address)],
            "extra_config": service,
            "endpoints": [{"endpoint": "/a", "backend": backend, "extra_config": endpoint}, {"endpoint": "/open", "backend": backend}],
        });
        self.gateway.apply_document(&document.to_string());
    }

    async fn get(&self, path: &str, (name, value): (&str, &str)) -> TestResponse {
        let request = Request::get(self.gateway.url(path)).header(name, value);
        send(&client(), request).await
    }

    /// The number of five requests that are admitted.
    async fn admitted(&self, path: &str, header: (&str, &str)) -> usize {
        let mut admitted = 0;
        for _ in 0..5 {
            admitted += usize::from(self.get(path, header).await.status == 200);
        }
        admitted
    }

    fn limited_clients(&self) -> Vec<(String, String, bool, u64)> {
        let clients = self.gateway.engine.limiter().limited.take().into_iter();
        clients
            .map(|it| (it.limit, it.client, it.is_shadow, it.requests))
            .collect()
    }
}

/// A limit of `requests` an hour for each value of `header`.
fn per_header(requests: u32, header: &str) -> Value {
    json!({"client_max_rate": requests, "client_capacity": requests, "every": "1h", "strategy": "header", "key": header})
}

#[tokio::test]
async fn a_client_over_its_limit_learns_when_to_retry_and_a_new_version_does_not_reset_it() {
    let limit = json!({SHARED: per_header(2, "X-Tenant")});
    let gateway = LimitedGateway::start(&json!({}), &limit).await;
    let acme = ("x-tenant", "acme");
    let first = gateway.get("/a", acme).await;
    assert_eq!(
        ["ratelimit", "ratelimit-policy", "retry-after"].map(|it| first.header(it)),
        [
            Some(r#""default";r=1;t=1800"#),
            Some(r#""default";q=2;w=3600"#),
            None
        ]
    );
    gateway.apply(&json!({"@comment": "another version"}), &limit);
    assert_eq!(gateway.admitted("/a", acme).await, 1);
    let rejected = gateway.get("/a", acme).await;
    let retry_after: u32 = rejected.header("retry-after").unwrap().parse().unwrap();
    assert_eq!(rejected.status, 429);
    assert!((1_700..=1_800).contains(&retry_after), "{retry_after}");
    assert_eq!(rejected.header("ratelimit-remaining"), Some("0"));
    assert_eq!(
        gateway.limited_clients(),
        [("GET /a".into(), "acme".into(), false, 5)]
    );
    assert_eq!(gateway.admitted("/a", ("x-tenant", "other")).await, 2);
}

#[tokio::test]
async fn a_limit_in_shadow_mode_counts_what_it_would_reject_and_shows_clients_nothing() {
    let mut limit = per_header(2, "Authorization");
    limit["shadow_mode"] = true.into();
    let gateway = LimitedGateway::start(&json!({}), &json!({SHARED: limit})).await;
    let secret = ("authorization", "Bearer abc");
    assert_eq!(gateway.admitted("/a", secret).await, 5);
    assert_eq!(gateway.get("/a", secret).await.header("ratelimit"), None);
    assert_eq!(
        gateway.limited_clients(),
        [("GET /a".into(), "sha256:ba7816bf".into(), true, 4)]
    );
    gateway.apply(&json!({}), &json!({SHARED: per_header(2, "Authorization")}));
    assert_eq!(gateway.admitted("/a", secret).await, 2);
}

#[tokio::test]
async fn a_forwarded_address_counts_only_from_a_trusted_proxy() {
    let limit = json!({"client_max_rate": 2, "client_capacity": 2, "every": "1h", "strategy": "ip", "key": "X-Forwarded-For"});
    for (router, admitted) in [
        (json!({}), 0),
        (json!({"trusted_proxies": ["10.0.0.1"]}), 0),
        (json!({"trusted_proxies": ["127.0.0.1"]}), 2),
    ] {
        let service = json!({"router": router, "qos/ratelimit/service/redis": limit});
        let gateway = LimitedGateway::start(&service, &json!({})).await;
        let forwarded = |address| ("x-forwarded-for", address);
        assert_eq!(gateway.admitted("/a", forwarded("192.0.2.1")).await, 2);
        assert_eq!(gateway.admitted("/open", forwarded("192.0.2.1")).await, 0);
        let other = gateway.admitted("/a", forwarded("192.0.2.2")).await;
        assert_eq!(other, admitted, "{router}");
        let with_port = gateway.admitted("/a", forwarded("192.0.2.3:1")).await;
        let other_port = gateway.admitted("/a", forwarded("192.0.2.3:2")).await;
        let ipv6 = gateway.admitted("/a", forwarded("[2001:db8::1]:1")).await;
        assert_eq!([with_port, other_port, ipv6], [admitted, 0, admitted]);
    }
}

#[tokio::test]
async fn the_role_of_a_key_chooses_its_tier_and_a_client_cannot() {
    let service = json!({
        "auth/api-keys": {"propagate_role": "X-Plan"},
        "qos/ratelimit/tiered": {"tier_key": "X-Plan", "tiers": [
            {"tier_value": "gold", "ratelimit_redis": per_header(4, "Authorization")},
            {"tier_value": "value.startsWith('silver')", "tier_value_as": "policy", "ratelimit": per_header(3, "Authorization")},
            {"tier_value_as": "*", "ratelimit_redis": {"max_rate": 1, "capacity": 1, "every": "1h"}},
        ]},
    });
    let endpoint = json!({"auth/api-keys": {"roles": ["gold", "silver-eu"]}});
    let limited = LimitedGateway::start(&service, &endpoint).await;
    for (name, key, role, admitted) in [
        ("acme", "k-1", "gold", 4),
        ("beta", "k-2", "gold", 4),
        ("corp", "k-3", "silver-eu", 3),
        // A rotation does not refill the bucket.
        ("acme", "k-4", "gold", 0),
    ] {
        limited.gateway.set_key(name, key, role, u64::MAX);
        let counted = limited.admitted("/a", ("authorization", key)).await;
        assert_eq!(counted, admitted, "{key}");
    }
    assert_eq!(limited.admitted("/open", ("x-plan", "gold")).await, 1);
    assert_eq!(limited.get("/open", ("x-plan", "gold")).await.status, 503);
}

#[tokio::test]
async fn each_credential_has_one_bucket_however_it_is_spelled() {
    let service = json!({"qos/ratelimit/service/redis": per_header(2, "Authorization")});
    let limited = LimitedGateway::start(&service, &json!({"auth/api-keys": {}})).await;
    limited.gateway.set_key("acme", "abc", "gold", u64::MAX);
    limited.gateway.set_key("acme", "ended", "gold", 1);
    for (value, admitted) in [
        ("Bearer ended", 2),
        ("Bearer abc", 2),
        // The same key, as the user `abc` with a password.
        ("Basic YWJjOng=", 0),
        // `api:1`, `api:2` and `:3`.
        ("Basic YXBpOjE=", 2),
        ("Basic YXBpOjI=", 2),
        ("Basic OjM=", 2),
        ("bASIC   OjN", 0),
        ("Token t", 2),
        ("TOKEN \t t", 0),
        ("Bearer h.p.AA", 2),
        ("bearer h.p.AB==", 0),
    ] {
        let counted = limited.admitted("/open", ("authorization", value)).await;
        assert_eq!(counted, admitted, "{value}");
    }
}

#[tokio::test]
async fn a_credential_in_another_header_has_one_bucket_and_is_not_listed() {
    for (header, values) in [
        ("X-Session-Id", ["abc", "abc"]),
        ("X-Caller", ["Bearer abc", "bEARER  abc"]),
    ] {
        let limit = json!({SHARED: per_header(2, header)});
        let gateway = LimitedGateway::start(&json!({}), &limit).await;
        for (value, admitted) in values.into_iter().zip([2, 0]) {
            assert_eq!(gateway.admitted("/a", (header, value)).await, admitted);
        }
        assert_eq!(gateway.limited_clients()[0].1, "sha256:ba7816bf");
    }
}

#[tokio::test]
async fn a_request_that_one_limit_rejects_uses_up_no_other() {
    let service =
        json!({"qos/ratelimit/service/redis": {"max_rate": 5, "capacity": 5, "every": "1h"}});
    for namespace in [SHARED, "qos/ratelimit/router"] {
        let limit = json!({namespace: per_header(2, "X-Tenant")});
        let gateway = LimitedGateway::start(&service, &limit).await;
        for (tenant, admitted) in [("a", 2), ("a", 0), ("b", 2), ("c", 1)] {
            assert_eq!(gateway.admitted("/a", ("x-tenant", tenant)).await, admitted);
        }
    }
    let mut both = per_header(2, "X-Tenant");
    (both["max_rate"], both["capacity"]) = (1.into(), 1.into());
    let gateway = LimitedGateway::start(&json!({}), &json!({SHARED: both})).await;
    for status in [200, 503, 503, 503] {
        assert_eq!(gateway.get("/a", ("x-tenant", "a")).await.status, status);
    }
}

#[tokio::test]
async fn a_client_over_its_own_limit_never_reaches_the_bucket_of_all_clients() {
    let service =
        json!({"qos/ratelimit/service/redis": {"max_rate": 2, "capacity": 2, "every": "1h"}});
    let gateway =
        LimitedGateway::start(&service, &json!({SHARED: per_header(2, "X-Tenant")})).await;
    assert_eq!(gateway.admitted("/a", ("x-tenant", "a")).await, 2);
    for (tenant, status) in [("a", 429), ("b", 503)] {
        assert_eq!(gateway.get("/a", ("x-tenant", tenant)).await.status, status);
    }
}

#[tokio::test]
async fn a_client_cannot_remove_the_address_that_a_trusted_proxy_has_set() {
    let limit =
        json!({"client_max_rate": 1, "client_capacity": 1, "every": "1h", "strategy": "ip"});
    let service = json!({"router": {"trusted_proxies": ["127.0.0.1"]}});
    let limited = LimitedGateway::start(&service, &json!({SHARED: limit})).await;
    for (forged, status) in [("192.0.2.2", 200), ("192.0.2.3", 429)] {
        let request = Request::get(limited.gateway.url("/a"))
            .header("x-forwarded-for", "192.0.2.1")
            .header("connection", "x-forwarded-for")
            .header("x-real-ip", forged);
        assert_eq!(send(&client(), request).await.status, status);
    }
}
