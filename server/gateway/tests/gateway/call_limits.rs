//! `krakend-node/concurrency`.

use serde_json::{Value, json};

use crate::raw::{read_head, status};
use crate::support::{MockBackend, TestGateway, wait_until};

const HELD: &str = "GET /held HTTP/1.1\r\nHost: x\r\n\r\n";

fn apply(gateway: &TestGateway, backend: &MockBackend, max_queued_of_user: u32) {
    let endpoint = |path: &str, max_queued: u32| -> Value {
        let extra_config = json!({
            "krakend-node/concurrency": {"max_calls": 1, "max_queued": max_queued, "queue_timeout": "60s"},
            "krakend-node/failover": {"max_failures": 1},
            "qos/circuit-breaker": {"max_errors": 0, "timeout": 600},
        });
        json!({"endpoint": path, "timeout": "120s", "backend": [{"url_pattern": path, "extra_config": extra_config}]})
    };
    gateway.apply(
        backend,
        &format!(
            "{}, {}",
            endpoint("/held", 5),
            endpoint("/user", max_queued_of_user)
        ),
    );
}

#[tokio::test]
async fn endpoints_and_versions_share_a_limit_and_its_refusals_open_no_breaker() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::unconfigured();
    apply(&gateway, &backend, 1);
    let mut held = gateway.write(HELD).await;
    wait_until("the call arrives", || backend.request_count() == 1).await;

    apply(&gateway, &backend, 0);
    for _ in 0..3 {
        let refused = gateway.get("/user").await;
        assert_eq!(
            (refused.status, refused.header("retry-after")),
            (503, Some("1"))
        );
    }
    let mut queued = gateway.write(HELD).await;
    for (client, calls) in [(&mut held, 1), (&mut queued, 2)] {
        wait_until("the call arrives", || backend.request_count() == calls).await;
        backend.release.notify_one();
        assert_eq!(status(&read_head(client).await.unwrap()), 200);
    }
    assert_eq!(gateway.get("/user").await.status, 200);
}

#[tokio::test]
async fn a_call_that_goes_on_for_the_breaker_gives_up_its_slot() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::unconfigured();
    apply(&gateway, &backend, 1);
    let held = gateway.write(HELD).await;
    wait_until("the call arrives", || backend.request_count() == 1).await;
    drop(held);
    assert_eq!(gateway.get("/user").await.status, 200);
}
