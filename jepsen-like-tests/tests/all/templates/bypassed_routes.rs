//! Tests protections that requests escape by reaching another endpoint.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::{Value, json};

use super::config_repository::ConfigRepository;
use crate::group::TIMEOUT;
use crate::test_fleet::TestFleet;

#[tokio::test(flavor = "multi_thread")]
async fn a_publication_names_the_protection_and_a_rendering_stops_the_rollout() -> Result<()> {
    let mut fleet = TestFleet::start(1).await?;
    fleet.pool.restart_with_env(2, &[("STAGE", "dev")]).await?;
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    let endpoint = |path| json!({"endpoint": path, "backend": [{"url_pattern": "/users/1"}]});
    let open = endpoint("/shop/{id}");
    let mut protected = endpoint("/{tenant}/users");
    protected["extra_config"] = fleet.document("")["endpoints"][1]["extra_config"].take();
    let document = |endpoints: Value| json!({"version": 3, "host": [fleet.backend.url()], "endpoints": endpoints});
    let closed = document(json!([protected]));
    let exposed = document(json!([protected, open]));
    let lost = r#""auth/validator" of endpoint GET /shop/{id} (in place of GET /{tenant}/users)"#;

    fleet.publish(&closed, "--yes --wait", 0).await?;
    let output = fleet
        .publish(
            &exposed,
            "--expect lost-protection:/shop/{id} --output json",
            0,
        )
        .await?;
    ensure!(serde_json::from_str::<Value>(&output)?["lost_protections"] == json!([lost]));
    fleet.run("config rollback 2", 0).await?;
    let output = fleet.run("config rollback 3", 0).await?;
    let loss = r#"GET /shop/{id} (in place of GET /{tenant}/users) loses "auth/validator""#;
    ensure!(output.contains(loss), "{output}");
    fleet.run("config rollback 2 --wait", 0).await?;

    let repository = ConfigRepository::new(&fleet, "gateway");
    let conditional = format!(r#"{{{{ if eq (env "STAGE") "dev" }}}},{open}{{{{ end }}}}"#);
    let text = exposed.to_string();
    let with_condition = text.replace(&format!(",{open}"), &conditional);
    let with_reference = text.replace("/shop/", r#"/{{ env "STAGE" }}/"#);
    for template in [with_condition, with_reference] {
        repository.write("krakend.tmpl", &template)?;
        let output = repository
            .config(
                "publish --wait --canary 1 --var STAGE=prod --expect lost-protection:/*",
                &[],
                3,
            )
            .await?;
        ensure!(output.contains("some requests escape"), "{output}");
    }
    let request = HttpRequest::get("/shop/users");
    ensure!(request.send(fleet.pool.public(2), TIMEOUT).await?.status == 401);
    Ok(())
}
