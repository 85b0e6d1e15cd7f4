//! Tests how backend errors are reported to clients.

use crate::reference::{TestRequest, assert_same_as_krakend};
use crate::support::*;

const ENDPOINTS: &str = r#"
{"endpoint": "/hidden/{id}", "backend": [{"url_pattern": "/gone?id={id}"}]},
{"endpoint": "/code", "backend": [{"url_pattern": "/gone", "extra_config": {"backend/http": {"return_error_code": true}}}]},
{"endpoint": "/details", "cache_ttl": "1m", "backend": [{"url_pattern": "/gone", "group": "g",
    "extra_config": {"backend/http": {"return_error_details": "b"}}}]},
{"endpoint": "/details-of-nothing", "backend": [{"url_pattern": "/silent",
    "extra_config": {"github.com/devopsfaith/krakend/http": {"return_error_details": "b"}}}]},
{"endpoint": "/merged", "backend": [{"url_pattern": "/user"},
    {"url_pattern": "/gone", "extra_config": {"backend/http": {"return_error_details": "b"}}}]},
{"endpoint": "/all-fail", "backend": [{"url_pattern": "/busy", "extra_config": {"backend/http": {"return_error_code": true}}},
    {"url_pattern": "/busy", "extra_config": {"backend/http": {"return_error_code": true}}}]},
{"endpoint": "/raw", "output_encoding": "no-op", "backend": [{"url_pattern": "/gone", "extra_config": {"backend/http": {"return_error_code": true}}}]},
{"endpoint": "/late", "timeout": "50ms", "backend": [{"url_pattern": "/held"}]}"#;

const REQUESTS: [TestRequest; 8] = [
    TestRequest::get("/hidden/7"),
    TestRequest::get("/code"),
    TestRequest::get("/details"),
    TestRequest::get("/details-of-nothing"),
    TestRequest::get("/merged"),
    TestRequest::get("/all-fail"),
    TestRequest::get("/raw"),
    TestRequest::get("/late"),
];

#[tokio::test]
async fn backend_errors_are_reported_as_in_krakend() {
    let backend = MockBackend::start().await;
    backend.stub("/gone", 410, "text/html", "<b>gone</b>");
    backend.stub("/silent", 404, "", "");
    backend.stub("/busy", 503, "text/plain", "come back later");
    let document = backend.document(ENDPOINTS);
    assert_same_as_krakend(&backend, &document, &REQUESTS).await;
    let with_error_messages = r#"{"extra_config": {"router": {"return_error_msg": true}},"#;
    assert_same_as_krakend(
        &backend,
        &document.replacen('{', with_error_messages, 1),
        &REQUESTS,
    )
    .await;
}
