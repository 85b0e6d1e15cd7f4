//! Tests that the cache never serves one client a response that was meant for another.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use serde_json::json;
use tokio::io::AsyncWriteExt;

use crate::raw::{self, read_head};
use crate::support::*;
use crate::tokens;

/// Starts a backend that numbers its responses in `X-Number`, and adds the headers that `headers` returns for that number. A
/// conditional request gets 304.
async fn numbering_backend(headers: fn(usize) -> &'static str) -> std::net::SocketAddr {
    let responses = Arc::new(AtomicUsize::new(0));
    let serve = move |mut stream: tokio::net::TcpStream| {
        let responses = responses.clone();
        async move {
            while let Some(head) = read_head(&mut stream).await {
                let number = responses.fetch_add(1, Ordering::SeqCst);
                let date = httpdate::fmt_http_date(SystemTime::now());
                let (status, body) = if head.contains("If-None-Match") {
                    (304, "")
                } else {
                    (200, "body")
                };
                let response = format!(
                    "HTTP/1.1 {status} -\r\nDate: {date}\r\nX-Number: {number}\r\n{}\r\nContent-Length: {}\r\n\r\n{body}",
                    headers(number),
                    body.len()
                );
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        }
    };
    raw::backend(serve).await
}

async fn caching_gateway(headers: fn(usize) -> &'static str) -> TestGateway {
    caching_gateway_with(json!({}), headers).await
}

async fn caching_gateway_with(
    extra_config: serde_json::Value,
    headers: fn(usize) -> &'static str,
) -> TestGateway {
    let backend = json!({"url_pattern": "/", "extra_config": {"qos/http-cache": {}}});
    let endpoint = json!({"output_encoding": "no-op", "input_headers": ["*"], "backend": [backend], "extra_config": extra_config});
    TestGateway::with_endpoint(numbering_backend(headers).await, endpoint)
}

#[tokio::test]
async fn a_response_to_a_login_is_shared_only_if_it_says_so() {
    let unmarked = caching_gateway(|_| "Cache-Control: max-age=600").await;
    let public = caching_gateway(|_| "Cache-Control: public, max-age=600").await;
    for (gateway, expected) in [(unmarked, "X-Number: 1"), (public, "X-Number: 0")] {
        gateway.exchange("GET /a", "Authorization: alice\r\n").await;
        let response = gateway.exchange("GET /a", "").await;
        assert!(response.contains(expected), "{response}");
    }
}

#[tokio::test]
async fn a_cookie_that_comes_with_a_validation_reaches_one_client() {
    let gateway = caching_gateway(|number| match number {
        1 => "Cache-Control: max-age=600\r\nSet-Cookie: s=alice",
        _ => "ETag: \"1\"",
    })
    .await;
    for has_cookie in [false, true, false] {
        let response = gateway.exchange("GET /a", "").await;
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("body"));
        assert_eq!(response.contains("alice"), has_cookie, "{response}");
    }
}

#[tokio::test]
async fn a_response_to_propagated_claims_is_shared_only_if_it_says_so() {
    let keys = tokens::key_file();
    let validator = json!({"auth/validator": {
        "alg": "HS256", "jwk_local_path": keys.path(), "disable_jwk_security": true,
        "cookie_key": "t", "propagate_claims": [["sub", "x-user"]],
    }});
    let unmarked = caching_gateway_with(validator.clone(), |_| "Cache-Control: max-age=600").await;
    let public = caching_gateway_with(validator, |_| "Cache-Control: public, max-age=600").await;
    for (gateway, numbers) in [(unmarked, [0, 0, 1]), (public, [0, 0, 0])] {
        for (user, number) in ["ada", "ada", "bob"].into_iter().zip(numbers) {
            let token = tokens::token("k", &json!({"sub": user}));
            let response = gateway
                .exchange("GET /a", &format!("Cookie: t={token}\r\n"))
                .await;
            assert!(
                response.contains(&format!("X-Number: {number}")),
                "{response}"
            );
        }
    }
}

#[tokio::test]
async fn a_response_to_one_api_key_does_not_reach_another() {
    let keys = json!({"auth/api-keys": {"identifier": "X-Customer"}});
    let gateway = caching_gateway_with(keys, |_| "Cache-Control: max-age=600").await;
    for (key, number) in [("ada", 0), ("ada", 0), ("bob", 1)] {
        gateway.set_key(key, key, "gold", u64::MAX);
        let header = format!("X-Customer: {key}\r\n");
        let response = gateway.exchange("GET /a", &header).await;
        assert!(
            response.contains(&format!("X-Number: {number}")),
            "{response}"
        );
    }
}

#[tokio::test]
async fn a_decompressed_download_cannot_be_resumed_with_compressed_ranges() {
    let backend = raw::backend(|mut stream| async move {
        let is_conditional = read_head(&mut stream)
            .await
            .unwrap()
            .contains("If-None-Match");
        let status = if is_conditional { 304 } else { 200 };
        let head = format!(
            "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Encoding: gzip\r\nAccept-Ranges: bytes\r\nETag: \"1\"\r\n\r\n"
        );
        let mut encoder =
            flate2::write::GzEncoder::new(head.into_bytes(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, b"plain").unwrap();
        let _ = stream.write_all(&encoder.finish().unwrap()).await;
    });
    let address = backend.await;
    for extra_config in [json!({}), json!({"qos/http-cache": {}})] {
        let backend = json!({"url_pattern": "/", "extra_config": extra_config});
        let endpoint =
            json!({"output_encoding": "no-op", "input_headers": ["*"], "backend": [backend]});
        let gateway = TestGateway::with_endpoint(address, endpoint);
        let response = gateway
            .exchange("GET /a", "Accept-Encoding: gzip\r\n")
            .await;
        assert!(response.contains("Content-Encoding: gzip"), "{response}");
        for _ in 0..2 {
            let response = gateway.exchange("GET /a", "").await;
            assert!(
                response.contains("plain") && response.contains("W/\"1\""),
                "{response}"
            );
            assert!(!response.contains("Accept-Ranges"), "{response}");
        }
    }
}

#[tokio::test]
async fn backends_share_responses_only_if_they_modify_their_requests_alike() {
    let backend = numbering_backend(|_| "Cache-Control: max-age=600").await;
    let endpoints = [("/a", "one"), ("/b", "one"), ("/c", "other")].map(|(path, key)| {
        let modifier = json!({"header.Modifier": {"scope": ["request"], "name": "X-Api-Key", "value": key}});
        let extra = json!({"qos/http-cache": {"shared": true}, "modifier/martian": modifier});
        json!({"endpoint": path, "output_encoding": "no-op", "backend": [{"url_pattern": "/", "extra_config": extra}]})
    });
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(
        &json!({"version": 3, "host": [backend], "endpoints": endpoints}).to_string(),
    );
    for (path, number) in [("/a", "0"), ("/b", "0"), ("/c", "1")] {
        assert_eq!(gateway.get(path).await.header("x-number"), Some(number));
    }
}

#[tokio::test]
async fn a_hit_counts_against_the_buffer_budget_while_a_slow_client_has_it() {
    const BODY_BYTES: usize = 20 << 20;
    let backend = raw::backend(|mut stream| async move {
        read_head(&mut stream).await;
        let (date, body) = (
            httpdate::fmt_http_date(SystemTime::now()),
            "a".repeat(BODY_BYTES),
        );
        let response =
            format!("HTTP/1.1 200 OK\r\nDate: {date}\r\nCache-Control: max-age=600\r\n\r\n{body}");
        let _ = stream.write_all(response.as_bytes()).await;
    });
    let backends = json!([{"url_pattern": "/", "extra_config": {"qos/http-cache": {}}}]);
    let endpoint = json!({"output_encoding": "no-op", "timeout": "1m", "backend": backends});
    let gateway = TestGateway::with_endpoint(backend.await, endpoint);
    gateway.get("/a").await;
    let mut slow = gateway.write("GET /a HTTP/1.0\r\n\r\n").await;
    assert!(read_head(&mut slow).await.unwrap().contains("Age: "));
    assert!(krakend_gateway::buffered_bytes() >= BODY_BYTES);
}

#[tokio::test]
async fn a_response_to_an_identified_or_anonymous_client_reaches_no_other_client() {
    let (backend, keys) = (
        numbering_backend(|_| "Cache-Control: max-age=600").await,
        tokens::key_file(),
    );
    let validator = json!({"auth/validator": {
        "alg": "HS256", "jwk_local_path": keys.path(), "disable_jwk_security": true,
        "auth_header_name": "X-Token", "propagate_claims": [["sub", "x-user"]],
    }});
    let endpoints = [
        ("/open", "*", json!({})),
        ("/token", "X-Token", validator.clone()),
        ("/claim", "X-User", validator),
    ];
    let endpoints = endpoints.map(|(path, header, extra)| {
        let backend = json!({"url_pattern": "/", "extra_config": {"qos/http-cache": {"shared": true}}});
        json!({"endpoint": path, "output_encoding": "no-op", "input_headers": [header], "extra_config": extra, "backend": [backend]})
    });
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(
        &json!({"version": 3, "host": [backend], "endpoints": endpoints}).to_string(),
    );
    let [ada, bob] = ["ada", "bob"].map(|it| {
        format!(
            "X-Token: Bearer {}",
            tokens::token("k", &json!({"sub": it}))
        )
    });
    let requests = [
        ("/open", "Cookie: s=ada"),
        ("/open", "Cookie: s=bob"),
        ("/open", "X-Api-Key: ada"),
        ("/open", "X-Anonymous: 1"),
        ("/claim", &ada),
        ("/claim", &bob),
        ("/token", &ada),
        ("/token", &bob),
    ];
    for (number, (path, header)) in requests.into_iter().enumerate() {
        let response = gateway
            .exchange(&format!("GET {path}"), &format!("{header}\r\n"))
            .await;
        assert!(
            response.contains(&format!("X-Number: {number}")),
            "{header}: {response}"
        );
    }
}

#[tokio::test]
async fn a_changed_script_file_gets_no_response_that_was_stored_for_the_old_one() {
    let backend = numbering_backend(|_| "Cache-Control: max-age=600").await;
    let script = tempfile::NamedTempFile::new().unwrap();
    let lua =
        json!({"sources": [script.path()], "pre": "request.load():headers('X-Tenant', tenant)"});
    let extra = json!({"qos/http-cache": {}, "modifier/lua-backend": lua});
    let endpoint = json!({"endpoint": "/a", "output_encoding": "no-op", "backend": [{"url_pattern": "/", "extra_config": extra}]});
    let document = json!({"version": 3, "host": [backend], "endpoints": [endpoint]});
    let gateway = TestGateway::unconfigured();
    for (tenant, number) in [("one", "0"), ("one", "0"), ("other", "1")] {
        std::fs::write(&script, format!("tenant = '{tenant}'")).unwrap();
        gateway.apply_document(&document.to_string());
        assert_eq!(gateway.get("/a").await.header("x-number"), Some(number));
    }
}
