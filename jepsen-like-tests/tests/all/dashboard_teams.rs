//! Tests teams in a real browser: a grant, a trial and a publication from the form, its review, and the filters.

use std::path::Path;

use anyhow::Result;
use jepsen_like_tests::browser::Browser;
use serde_json::json;

use crate::page::{self, DashboardPage, screenshot_dir};
use crate::teams::{TestTeam, endpoint};
use crate::test_fleet::TestFleet;

async fn add_a_team(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    page.open("/configuration/teams", "Configuration").await?;
    page.click("add-team").await?;
    page.paste("team-name", "users").await?;
    page.paste("team-prefixes", "/users/{id}").await?;
    page.paste("team-hosts", "127.0.0.1").await?;
    page.click("dialog-submit").await?;
    page.wait_for_match("dialog[open] [role=alert]", "literal segments")
        .await?;
    page.screenshot_and_audit(dir, "team-dialog").await?;
    page.paste("team-prefixes", "/users").await?;
    page.click("dialog-submit").await?;
    page.wait_for_match("[data-name=users]", "/users.*127.0.0.1")
        .await
}

async fn try_and_publish_an_edit(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    let edited = json!({"endpoints": [endpoint("/users/{id}", "/orders/{id}")]});
    page.open("/configuration/editor?team=users", "Configuration")
        .await?;
    page.wait_for_editor_text("/users/{id}").await?;
    page.paste_draft(&edited.to_string()).await?;
    page.open("/configuration/endpoints?team=users", "Configuration")
        .await?;
    let has_one_endpoint = "return document.querySelectorAll('.endpoint-list li').length === 1";
    page.wait_until("only the team's endpoint is listed", has_one_endpoint)
        .await?;
    page.screenshot_and_audit(dir, "team-endpoints").await?;
    page.click("try-endpoint").await?;
    page.paste("trial-target", "/users/7").await?;
    page.click("dialog-submit").await?;
    page.wait_for_match("[data-testid=trial-result]", "200.*succeeded.*order_id")
        .await?;
    page.screenshot_and_audit(dir, "trial").await?;
    page.wait_until(
        "the dialog closes",
        "document.querySelector('dialog[open]').close(); return true",
    )
    .await?;
    page.click("publish").await?;
    page.wait_for_match("dialog[open]", "GET /users/").await?;
    page.click("confirm").await?;
    page.wait_until(
        "the dialog closes",
        "return !document.querySelector('dialog[open]')",
    )
    .await
}

async fn run_all_checks(page: &DashboardPage<'_>, dir: &Path, fleet: &TestFleet) -> Result<()> {
    fleet.run("fleets policy --verify 0s --approval", 0).await?;
    page.sign_in().await?;
    add_a_team(page, dir).await?;
    try_and_publish_an_edit(page, dir).await?;
    page.open("/configuration/changes", "Configuration").await?;
    page.click("review-change").await?;
    page.wait_for_match(
        "[data-testid=changes]",
        "GET /users/.*open: no access check",
    )
    .await?;
    page.click("approve-change").await?;
    page.click("confirm").await?;
    page.wait_for_text("review", "served").await?;
    page.open("/configuration/teams", "Configuration").await?;
    page.screenshot_and_audit(dir, "teams").await?;
    page.click("roll-back-team").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", "is rolled back").await?;
    page.open("/configuration/changes", "Configuration").await?;
    page.wait_for_text("change-list", "reverted").await?;
    let orders = TestTeam::add(fleet, "orders").await?;
    let mut endpoints =
        Vec::from_iter((0..30).map(|index| endpoint(&format!("/orders/{index}"), "/orders/1")));
    endpoints[29]["extra_config"]["auth/validator"] =
        json!({"alg": "RS256", "jwk_url": fleet.backend.url(), "disable_jwk_security": true});
    orders
        .publish(
            fleet,
            &endpoints,
            "-m Orders --commit 9fceb02d0ae598e95dc970b74767f19372d61af8",
            0,
        )
        .await?;
    page.wait_for_text("change-row", "awaits approval").await?;
    page.screenshot_and_audit(dir, "changes").await?;
    page.open("/configuration/changes/3", "Change 3").await?;
    page.wait_for_match(
        "[data-testid=review]",
        "9fceb02d.*GET /orders/29.*auth/validator",
    )
    .await?;
    page.screenshot_and_audit(dir, "review").await?;
    page.click("reject-change").await?;
    page.paste("rejection-reason", "Only one has a token check")
        .await?;
    page.click("dialog-submit").await?;
    page.wait_for_text("review", "Only one has a token check")
        .await?;

    page.open("/incidents?team=users", "Incidents").await?;
    page.wait_for_text("incident-row", "team users failed or was reverted")
        .await?;
    page.open("/incidents?team=orders", "Incidents").await?;
    page.wait_for_element("team-filter").await?;
    let has_no_foreign_row = "return !document.querySelector('[data-testid=incidents]').textContent.includes('team users')";
    page.wait_until("the other team's incident is hidden", has_no_foreign_row)
        .await?;
    page.assert_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_team_is_added_and_publishes_in_a_browser() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let dir = screenshot_dir()?;
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let browser = Browser::start(&binaries, fleet.group.dir.path()).await?;
    let mut page = DashboardPage::new(&browser, &fleet.group, 0);
    page.axe = page::load_axe()?;
    let result = run_all_checks(&page, &dir, &fleet).await;
    if result.is_err() {
        let _ = browser.screenshot(&dir.join("failure-teams.png")).await;
    }
    browser.quit().await;
    result
}
