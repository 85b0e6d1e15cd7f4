//! Takes a member's edit of a source with a variable and a secret through review and promotion, in a real browser.

use anyhow::{Result, ensure};
use jepsen_like_tests::{browser::Browser, http::HttpRequest};
use serde_json::json;

use crate::group::TIMEOUT;
use crate::page::{self, DashboardPage, screenshot_dir};
use crate::promotion::{orders, start_stages};
use crate::test_fleet::TestFleet;

const SECRET: &str = "sk-live-4f9a1c27d0b6e835";
const EDITOR: &str = "/configuration/editor?fleet=staging&team=orders";

async fn edit_as_member(page: &DashboardPage<'_>, stages: &TestFleet) -> Result<()> {
    let grant = json!({"kind": "member", "team": "orders", "fleets": ["staging"]});
    let token = stages
        .group
        .create_token(json!({"grants": [grant]}))
        .await?;
    page.sign_in_with(&token).await?;
    page.open(EDITOR, "Configuration").await?;
    page.wait_for_editor_text("${REGION}").await?;
    let read = "const editor = document.querySelector('[data-testid=editor]'); return editor.value ?? editor.innerText";
    let shown = page.browser.run_script(read).await?;
    let shown = shown.as_str().unwrap_or_default();
    let mut source: serde_json::Value = serde_json::from_str(shown)?;

    source["endpoints"][0]["timeout"] = json!("4 secs");
    let wrong = format!("{source:#}");
    let line = wrong.lines().position(|line| line.contains("4 secs"));
    page.paste_draft(&wrong).await?;
    page.click("check").await?;
    let expected = format!("4 secs.* {}:", line.unwrap_or_default() + 1);
    page.wait_for_match("[data-testid=findings]", &expected)
        .await?;

    source["endpoints"][0]["timeout"] = json!("4s");
    let mut unprotected = source.clone();
    unprotected["endpoints"][0]["extra_config"]["validation/cel"] =
        json!([{"check_expr": "req_headers['X-Plan'] != 'free'"}]);
    page.paste_draft(&unprotected.to_string()).await?;
    page.click("check").await?;
    page.wait_for_match("[data-testid=findings]", "is a list")
        .await?;

    page.paste_draft(&format!("{source:#}")).await?;
    page.click("publish").await?;
    page.wait_for_match("dialog[open]", "GET /orders/a").await?;
    page.click("confirm").await?;
    page.wait_for_text("change-row", "awaits approval").await?;
    page.sign_out().await
}

async fn run_all_checks(page: &DashboardPage<'_>, stages: &TestFleet) -> Result<()> {
    let mut source = orders(&["/orders/a", "/orders/b"]);
    source["endpoints"][1]["backend"][0]["url_pattern"] =
        json!(format!("/orders/1?api_key={SECRET}"));
    stages
        .publish(&source, "--team orders --fleet staging --wait", 0)
        .await?;
    stages
        .run("fleets policy --fleet staging --verify 0s --approval", 0)
        .await?;
    edit_as_member(page, stages).await?;

    page.sign_in().await?;
    page.open("/configuration/changes?fleet=staging", "Configuration")
        .await?;
    page.click("review-change").await?;
    page.click("approve-change").await?;
    page.click("confirm").await?;
    page.wait_for_text("review", "served").await?;
    page.open("/fleets/promotion", "Fleets").await?;
    let promote = "const button = document.querySelector('tr[data-name=orders] td[data-name=eu] [data-testid=promote]'); button?.click(); return !!button";
    page.wait_until("the promotion is offered", promote).await?;
    page.wait_for_match("dialog[open]", "from staging to eu")
        .await?;
    page.click("confirm").await?;

    // The second node is in `eu`, whose region is 1.
    let body = crate::promotion::wait_for_response(stages, 1, "/orders/a", 200).await?;
    ensure!(
        body["order_id"] == 1,
        "production calls staging's backend: {body}"
    );
    let response = HttpRequest::get("/orders/b")
        .send(stages.pool.public(1), TIMEOUT)
        .await?;
    ensure!(response.status == 200, "{}", response.status);
    let exported = stages
        .run("config export --team orders --fleet eu", 0)
        .await?;
    crate::teams::assert_contains(&exported, &["${REGION}", "4s", SECRET]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_members_edit_retains_its_variable_and_its_secret_into_production() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let stages = start_stages(1).await?;
    let browser = Browser::start(&binaries, stages.group.dir.path()).await?;
    let result = run_all_checks(&DashboardPage::new(&browser, &stages.group, 0), &stages).await;
    if result.is_err() {
        let _ = browser
            .screenshot(&screenshot_dir()?.join("failure-member.png"))
            .await;
    }
    browser.quit().await;
    result
}
