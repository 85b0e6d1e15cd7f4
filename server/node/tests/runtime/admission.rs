//! Tests fair admission with both gateway engines.

use std::time::Duration;

use http::StatusCode;
use serde_json::json;

use crate::both_gateways::gateways;
use crate::support::{MockBackend, TestRuntime, client, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_hangs_leaves_connections_for_the_others() {
    const MAX_CONNECTIONS: u64 = 40;
    for gateway in gateways() {
        let hanging = MockBackend::start().await;
        let healthy = MockBackend::start().await;
        let running = TestRuntime::start_with(gateway.clone(), |options| {
            options.connection_limits.max_connections = MAX_CONNECTIONS as usize;
        })
        .await;
        let endpoints = json!([
            {"endpoint": "/held", "timeout": "60s", "backend": [{"url_pattern": "/held"}]},
            {"endpoint": "/other", "backend": [{"host": [format!("http://{}", healthy.address)], "url_pattern": "/"}]},
        ]);
        running
            .apply(&hanging.document_with("v1", json!({"endpoints": endpoints})))
            .await;

        let mut admitted = Vec::new();
        for _ in 0..MAX_CONNECTIONS + 5 {
            let calls = hanging.total();
            let mut response =
                tokio::spawn(client().get(running.url("/held").parse().expect("a URL")));
            eventually("the request is admitted or shed", async || {
                hanging.total() > calls || response.is_finished()
            })
            .await;
            if !response.is_finished() {
                admitted.push(response);
                continue;
            }
            let shed = (&mut response).await.expect("a task").expect("a response");
            assert_eq!(shed.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert_eq!(shed.headers()["retry-after"], "1");
        }
        assert!(
            (30..MAX_CONNECTIONS).contains(&hanging.total()),
            "{gateway:?}: {}",
            hanging.total()
        );
        assert_eq!(
            running.get(&client(), "/other").await.0,
            StatusCode::OK,
            "{gateway:?}"
        );

        hanging.release();
        for response in admitted {
            assert_eq!(
                response
                    .await
                    .expect("a task")
                    .expect("a response")
                    .status(),
                StatusCode::OK
            );
        }
        running.runtime.shutdown(Duration::from_secs(1)).await;
    }
}
