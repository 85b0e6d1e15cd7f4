//! Tests that a dry run finds the errors in a version without affecting the serving gateway.

use std::time::Duration;

use http::StatusCode;
use krakend_node::runtime::EngineSelection;
use serde_json::{Value, json};

use crate::support::{MockBackend, client, find_krakend};
use crate::{occupied_port, start_rebindable};

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_reports_each_error_and_does_not_affect_the_serving_gateway() {
    let krakend = find_krakend().map(EngineSelection::Krakend);
    for kind in [EngineSelection::Embedded].into_iter().chain(krakend) {
        let backend = MockBackend::start().await;
        let (running, address) = start_rebindable(kind).await;
        let runtime = &running.runtime;
        let document = |name, extra: Value| {
            let mut root = address.as_object().expect("an object").clone();
            root.extend(extra.as_object().expect("an object").clone());
            backend.document_with(name, root.into())
        };
        let applied = runtime.apply(&document("v0", json!({}))).await;
        applied.expect("applied");
        let serving = || {
            (
                runtime.local_addr(),
                runtime.process_id(),
                runtime.rendered_digest(),
            )
        };
        let (engine, before) = (runtime.kind().engine(), serving());

        let (holder, port) = occupied_port();
        let occupied = format!("127.0.0.1:{port}");
        let public = json!({"port": port});
        let metrics = json!({"extra_config": {"telemetry/metrics": {"listen_address": occupied}}});
        let endpoint = json!({"endpoint": "/twice", "backend": [{"url_pattern": "/"}]});
        let script = json!({"modifier/lua-endpoint": {"sources": ["/nowhere/a.lua"]}});
        let tls = json!({"public_key": "/nowhere/a.pem", "private_key": "/nowhere/a.key"});
        let plugin = json!({"plugin/http-server": {"name": ["absent"]}});
        for (extra, expected) in [
            (json!({"version": 2}), "version"),
            (json!({"endpoints": [endpoint, endpoint]}), "/twice"),
            (json!({"extra_config": script}), "/nowhere/a.lua"),
            (json!({"tls": tls}), "/nowhere/a."),
            (json!({"extra_config": plugin}), "plugin"),
            (public.clone(), occupied.as_str()),
            (metrics.clone(), occupied.as_str()),
        ] {
            let outcome = runtime.dry_run(engine, &document("v1", extra)).await;
            let text = outcome.expect_err(expected).to_string();
            assert!(text.contains(expected), "{engine}, {expected}: {text}");
        }
        drop(holder);
        for extra in [public, metrics, json!({"listen_ip": "0.0.0.0"})] {
            let outcome = runtime.dry_run(engine, &document("v1", extra)).await;
            outcome.expect("it would serve");
        }
        assert_eq!(serving(), before);
        assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);
        assert_eq!(backend.calls("/one/v0.json"), backend.total());
        runtime.shutdown(Duration::from_secs(2)).await;
    }
}
