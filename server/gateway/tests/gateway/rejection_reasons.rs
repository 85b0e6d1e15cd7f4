//! Tests the reasons that samples give for the gateway's own rejections.

use std::time::Duration;

use krakend_gateway::samples::{RejectionReason, SampleDetail, SampleOptions, SampleQuery};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::*;
use crate::tokens::{key_file, token};

fn sampling_gateway(backend: &MockBackend, endpoint: Value) -> TestGateway {
    let gateway = TestGateway::with_endpoint(backend.address, endpoint);
    gateway.statistics.sampler().enable(SampleOptions {
        detail: SampleDetail::Full,
        slow_threshold: Duration::MAX,
    });
    gateway
}

async fn assert_rejection(gateway: &TestGateway, status: u16, reason: RejectionReason) {
    let counts = || {
        gateway
            .statistics
            .sampler()
            .search(&SampleQuery::default())
            .rejections
    };
    wait_until("a rejection is counted", || !counts().is_empty()).await;
    let found: Vec<_> = counts()
        .iter()
        .map(|it| (it.cause.status, it.cause.reason))
        .collect();
    assert_eq!(found, [(status, reason)]);
}

#[tokio::test]
async fn a_check_that_rejects_a_request_is_named() {
    let (backend, keys) = (MockBackend::start().await, key_file());
    let validator = json!({"auth/validator": {"alg": "HS256", "jwk_local_path": keys.path(), "disable_jwk_security": true}});
    let limit = json!({"qos/ratelimit/router": {"client_max_rate": 1, "strategy": "header", "key": "x-user"}});
    let script = json!({"modifier/lua-proxy": {"pre": "error('broken')"}});
    let valid = token("k", &json!({}));
    for (extra_config, jwt, status, reason) in [
        (
            &validator,
            &token("k", &json!({"exp": 1})),
            401,
            RejectionReason::TokenExpired,
        ),
        (
            &validator,
            &token("other", &json!({})),
            401,
            RejectionReason::TokenKey,
        ),
        (&limit, &valid, 429, RejectionReason::ClientRateLimit),
        (&script, &valid, 500, RejectionReason::ExtraConfig),
    ] {
        let gateway = sampling_gateway(&backend, json!({"extra_config": extra_config}));
        gateway
            .exchange("GET /a", &format!("Authorization: Bearer {jwt}\r\n"))
            .await;
        assert_rejection(&gateway, status, reason).await;
    }
}

#[tokio::test]
async fn a_key_or_token_server_that_hangs_is_named_when_the_client_leaves() {
    for reason in [RejectionReason::KeyServer, RejectionReason::TokenServer] {
        let (backend, server) = (
            MockBackend::start().await,
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        );
        let url = format!("http://{}/", server.local_addr().unwrap());
        let endpoint = match reason {
            RejectionReason::KeyServer => {
                json!({"extra_config": {"auth/validator": {"alg": "HS256", "jwk_url": url, "disable_jwk_security": true}}})
            }
            _ => {
                json!({"timeout": "1h", "backend": [{"url_pattern": "/", "extra_config": {"auth/client-credentials": {"client_id": "a", "client_secret": "b", "token_url": url}}}]})
            }
        };
        let gateway = sampling_gateway(&backend, endpoint);
        let jwt = token("k", &json!({}));
        let client = gateway
            .write(&format!(
                "GET /a HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {jwt}\r\n\r\n"
            ))
            .await;
        let _fetch = server.accept().await.unwrap();
        // A close right after the request could be a half-close, so reset the connection.
        client.set_zero_linger().unwrap();
        drop(client);
        assert_rejection(&gateway, 499, reason).await;
    }
}
