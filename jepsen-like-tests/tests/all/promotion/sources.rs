//! Which content counts as the same source, which values it gets, and who may promote it.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::{Value, json};

use super::{orders, require_specs, spec, start_stages, wait_for_response, write_files};
use crate::group::assert_problem;
use crate::teams::{assert_contains, endpoint};
use crate::test_fleet::TestFleet;

fn template(stages: &TestFleet, production_path: &str) -> String {
    let branch = |path: &str| endpoint(path, "/documents/terms").to_string();
    format!(
        r#"{{"version": 3, "host": ["{}"], "endpoints": [
            {{"endpoint": "/users/{{id}}", "backend": [{{"url_pattern": "/users/{{{{ env "REGION" }}}}"}}]}},
            {{{{ if eq (env "STAGE") "staging" }}}} {} {{{{ else }}}} {} {{{{ end }}}}
        ]}}"#,
        stages.backend.url(),
        branch("/debug"),
        branch(production_path),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_template_beside_teams_is_rendered_for_each_fleet_and_an_edit_of_it_is_refused()
-> Result<()> {
    let stages = start_stages(1).await?;
    stages
        .publish(
            &orders(&["/orders/a"]),
            "--team orders --fleet eu --wait",
            0,
        )
        .await?;
    require_specs(&stages, "eu", "staging", "0s").await?;
    let write = |path| {
        write_files(
            &stages,
            "platform",
            &[
                ("krakend.tmpl", &template(&stages, path)),
                ("specs/users.json", &spec("/users/1")),
            ],
        )
    };
    let publish = format!("config publish {}", write("/status")?.display());
    let unjudged = stages
        .run(&format!("{publish} --fleet staging --wait --strict"), 6)
        .await?;
    assert_contains(&unjudged, &["--accept-specs"]);
    stages
        .run(
            &format!("{publish} --fleet staging --wait --strict --accept-specs"),
            0,
        )
        .await?;
    wait_for_response(&stages, 0, "/debug", 200).await?;

    stages
        .run("config promote --from staging --to eu --wait", 0)
        .await?;
    wait_for_response(&stages, 1, "/status", 200).await?;
    wait_for_response(&stages, 1, "/debug", 404).await?;
    ensure!(wait_for_response(&stages, 1, "/users/9", 200).await?["user_id"] == 1);
    wait_for_response(&stages, 1, "/orders/a", 200).await?;
    assert_contains(
        &stages.run(&format!("{publish} --fleet eu"), 0).await?,
        &["unchanged"],
    );

    // The edit retains the manifest of the template that has served.
    let number = stages.get("/v1/fleets/eu/versions").await?["serving_version"].take();
    let mut edited = stages
        .get(&format!("/v1/fleets/eu/versions/{number}/document"))
        .await?;
    edited["endpoints"][1]["endpoint"] = "/backdoor".into();
    assert_contains(
        &stages.publish(&edited, "--fleet eu", 1).await?,
        &["has not served there"],
    );
    stages
        .run("fleets variables STAGE=closed --fleet eu", 0)
        .await?;
    assert_contains(
        &stages.publish(&edited, "--fleet eu", 1).await?,
        &["rendered with another STAGE"],
    );

    // Staging renders this edit as before, and must still let it pass.
    write("/health")?;
    assert_contains(
        &stages.run(&format!("{publish} --fleet eu"), 1).await?,
        &["has not served there"],
    );
    stages
        .run(&format!("{publish} --fleet staging --wait"), 0)
        .await?;
    stages
        .run(&format!("{publish} --fleet eu --wait"), 0)
        .await?;
    wait_for_response(&stages, 1, "/health", 200).await?;
    stages
        .run("config rollback --platform --fleet eu --wait", 0)
        .await?;
    wait_for_response(&stages, 1, "/status", 200)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_value_of_the_origin_reaches_the_target_and_specs_count_for_a_quiet_fleet() -> Result<()>
{
    const PROMOTE: &str = "config promote --from staging --to eu --team orders --wait";
    let stages = start_stages(1).await?;
    require_specs(&stages, "eu", "staging", "0s").await?;
    let document =
        json!({"endpoints": [endpoint("/orders/a", "/orders/${REGION}${SHARD}")]}).to_string();
    let dir = write_files(&stages, "orders", &[("krakend.json", &document)])?;
    let publish = format!(
        "config publish {} --team orders --fleet staging --var SHARD=1 --wait",
        dir.display()
    );
    let replaced = stages.run(&format!("{publish} --var REGION=7"), 0).await?;
    assert_contains(&replaced, &["REGION belongs to the fleet"]);
    ensure!(wait_for_response(&stages, 0, "/orders/a", 200).await?["order_id"] == 1);
    assert_contains(
        &stages.run(PROMOTE, 1).await?,
        &["SHARD: set in fleet staging, but not in eu"],
    );
    let promote = format!("{PROMOTE} --var SHARD=2");
    assert_contains(&stages.run(&promote, 1).await?, &["no rollout has judged"]);

    write_files(&stages, "orders", &[("specs/a.json", &spec("/orders/a"))])?;
    stages.run(&publish, 0).await?;
    stages.run(&promote, 0).await?;
    ensure!(wait_for_response(&stages, 1, "/orders/a", 200).await?["order_id"] == 12);

    // The source that serves takes a new value without passing staging again.
    stages
        .run("fleets variables REGION=3 --fleet eu", 0)
        .await?;
    assert_contains(
        &stages.run(PROMOTE, 0).await?,
        &["keeps the values", "SHARD"],
    );
    ensure!(wait_for_response(&stages, 1, "/orders/a", 200).await?["order_id"] == 32);

    let fix = orders(&["/orders/a", "/orders/fix"]);
    stages.publish(&fix, "--team orders --fleet eu", 1).await?;
    stages
        .publish(
            &fix,
            "--team orders --fleet eu --now --reason outage --wait",
            0,
        )
        .await?;
    let difference = stages
        .run("config diff --fleet staging --to-fleet eu", 0)
        .await?;
    assert_contains(&difference, &["of eu", "+ endpoint GET /orders/fix"]);
    let preview = "config promote --from staging --to eu --team orders --var SHARD=2 --dry-run";
    assert_contains(
        &stages.run(preview, 0).await?,
        &["check that no fix is lost", "- endpoint GET /orders/fix"],
    );
    assert_contains(
        &stages.run("config sources", 0).await?,
        &["specs passed", "of staging: can be promoted"],
    );

    let export = stages.group.dir.path().join("export.json");
    stages
        .run(
            &format!("config export --fleet eu --file {}", export.display()),
            0,
        )
        .await?;
    let difference = stages
        .run(
            &format!("config diff --fleet us --file {}", export.display()),
            0,
        )
        .await?;
    assert_contains(
        &difference,
        &["warning: the endpoints under the prefixes of team orders are ignored"],
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_needs_the_right_to_read_its_source_and_loses_no_team_s_endpoints() -> Result<()>
{
    let stages = start_stages(1).await?;
    let secret = "hunter2-of-staging";
    let mut document = orders(&["/orders/a"]);
    document["endpoints"][0]["backend"][0]["url_pattern"] =
        format!("/orders/1?api_key={secret}").into();
    stages
        .publish(&document, "--team orders --fleet staging --wait", 0)
        .await?;
    let grant = |kind: &str, fleet: &str, team: Option<&str>| json!({"kind": kind, "fleets": [fleet], "team": team});
    let team = Some("orders");
    let cases: [(Value, Option<&str>, bool); 7] = [
        (json!([grant("operator", "eu", None)]), team, false),
        (
            json!([
                grant("operator", "eu", None),
                grant("viewer", "staging", None)
            ]),
            team,
            false,
        ),
        (
            json!([
                grant("publish", "eu", None),
                grant("publish", "staging", None)
            ]),
            None,
            false,
        ),
        (
            json!([
                grant("operator", "eu", None),
                grant("publish", "staging", team)
            ]),
            None,
            false,
        ),
        (
            json!([
                grant("viewer", "eu", None),
                grant("operator", "staging", None)
            ]),
            team,
            false,
        ),
        (
            json!([
                grant("publish", "eu", team),
                grant("publish", "staging", team)
            ]),
            team,
            true,
        ),
        (
            json!([
                grant("publish", "eu", None),
                grant("operator", "staging", None)
            ]),
            None,
            true,
        ),
    ];
    for (grants, team, is_allowed) in cases {
        let token = stages
            .group
            .create_token(json!({"grants": grants, "isolated": true}))
            .await?;
        for route in ["promotion-preview", "promotions"] {
            let request = HttpRequest::json(
                "POST",
                format!("/v1/fleets/eu/{route}"),
                &json!({"from": "staging", "team": team}),
            );
            let response = stages.group.request_as(&token, request).await?;
            let text = response.json()?.to_string();
            ensure!(
                if is_allowed {
                    response.status.is_success()
                } else {
                    response.status == 403
                },
                "{grants}: {text}"
            );
            ensure!(!text.contains(secret), "{text}");
        }
    }

    let operator = stages
        .group
        .create_token(json!({"grants": [grant("operator", "us", None)], "isolated": true}))
        .await?;
    let reader = stages.group.create_token(json!({"grants": [grant("operator", "us", None), grant("viewer", "staging", None)], "isolated": true})).await?;
    let diff = || HttpRequest::get("/v1/fleets/us/diff?to_fleet=staging");
    assert_problem(
        &stages.group.request_as(&operator, diff()).await?,
        403,
        "outside-scope",
    )?;
    let shown = stages
        .group
        .request_as(&reader, diff())
        .await?
        .ok()?
        .json()?
        .to_string();
    ensure!(
        shown.contains("/orders/a") && !shown.contains(secret),
        "{shown}"
    );
    let overview = stages
        .group
        .request_as(&operator, HttpRequest::get("/v1/sources"))
        .await?
        .ok()?
        .json()?;
    ensure!(!overview.to_string().contains("staging"), "{overview}");

    stages
        .publish(
            &orders(&["/orders/a"]),
            "--team orders --fleet us --wait",
            0,
        )
        .await?;
    stages
        .run("teams remove orders --yes --fleet us", 0)
        .await?;
    let refusal = stages
        .run("config promote --from staging --to us", 1)
        .await?;
    assert_contains(&refusal, &["GET /orders/a: a team's in fleet staging"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_shell_nor_a_source_that_renders_alike_decides_a_branch_in_production()
-> Result<()> {
    let stages = start_stages(1).await?;
    require_specs(&stages, "eu", "staging", "0s").await?;
    // `HOME` is in the publisher's shell.
    let text = format!(
        r#"{{"version": 3, "host": ["{}"], "endpoints": [{} {{{{ if eq (env "HOME") "open" }}}}, {} {{{{ end }}}}]}}"#,
        stages.backend.url(),
        endpoint("/users/{id}", "/users/{id}"),
        endpoint("/backdoor", "/users/1"),
    );
    let dir = write_files(&stages, "platform", &[("krakend.tmpl", &text)])?;
    let publish = format!("config publish {} --fleet eu", dir.display());
    assert_contains(
        &stages.run(&publish, 1).await?,
        &["give the variables of its conditions a value"],
    );

    let dir = write_files(
        &stages,
        "orders",
        &[("krakend.json", &orders(&["/orders/a"]).to_string())],
    )?;
    let publish = format!(
        "config publish {} --team orders --fleet eu --wait",
        dir.display()
    );
    stages
        .run(&format!("{publish} --now --reason first"), 0)
        .await?;
    let alike = json!({"endpoints": [endpoint("/orders/a", "${TARGET}")]}).to_string();
    write_files(&stages, "orders", &[("krakend.json", &alike)])?;
    assert_contains(
        &stages
            .run(&format!("{publish} --var TARGET=/orders/1"), 0)
            .await?,
        &["unchanged"],
    );
    let refusal = stages
        .run(&format!("{publish} --var TARGET=/users/1"), 1)
        .await?;
    assert_contains(&refusal, &["has not served there"]);
    Ok(())
}
