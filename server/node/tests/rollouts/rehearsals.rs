//! What could keep a version from serving is found beside what serves.

use std::time::Duration;

use http::StatusCode;
use krakend_node::runtime::RuntimeChoice;
use serde_json::{Value, json};

use crate::runtime_support::{Backend, client, krakend_program};
use crate::{moving, taken_port};

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_names_each_obstacle_and_touches_nothing_that_serves() {
    let krakend = krakend_program().map(RuntimeChoice::Krakend);
    for kind in [RuntimeChoice::Embedded].into_iter().chain(krakend) {
        let backend = Backend::start().await;
        let (running, address) = moving(kind).await;
        let runtime = &running.runtime;
        let document = |name, more: Value| {
            let mut root = address.as_object().expect("an object").clone();
            root.extend(more.as_object().expect("an object").clone());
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

        let (holder, port) = taken_port();
        let at = format!("127.0.0.1:{port}");
        let public = json!({"port": port});
        let metrics = json!({"extra_config": {"telemetry/metrics": {"listen_address": at}}});
        let endpoint = json!({"endpoint": "/twice", "backend": [{"url_pattern": "/"}]});
        let script = json!({"modifier/lua-endpoint": {"sources": ["/nowhere/a.lua"]}});
        let tls = json!({"public_key": "/nowhere/a.pem", "private_key": "/nowhere/a.key"});
        let plugin = json!({"plugin/http-server": {"name": ["absent"]}});
        for (more, says) in [
            (json!({"version": 2}), "version"),
            (json!({"endpoints": [endpoint, endpoint]}), "/twice"),
            (json!({"extra_config": script}), "/nowhere/a.lua"),
            (json!({"tls": tls}), "/nowhere/a."),
            (json!({"extra_config": plugin}), "plugin"),
            (public.clone(), at.as_str()),
            (metrics.clone(), at.as_str()),
        ] {
            let outcome = runtime.rehearse(engine, &document("v1", more)).await;
            let text = outcome.expect_err(says).to_string();
            assert!(text.contains(says), "{engine}, {says}: {text}");
        }
        drop(holder);
        for more in [public, metrics, json!({"listen_ip": "0.0.0.0"})] {
            let outcome = runtime.rehearse(engine, &document("v1", more)).await;
            outcome.expect("it would serve");
        }
        assert_eq!(serving(), before);
        assert_eq!(running.get(&client(), "/one").await.0, StatusCode::OK);
        assert_eq!(backend.calls("/one/v0.json"), backend.total());
        runtime.shutdown(Duration::from_secs(2)).await;
    }
}
