//! Tests the page of owners against fleets in a real browser: a rule, variables and a promotion.

use std::path::Path;

use anyhow::{Result, ensure};
use jepsen_like_tests::browser::Browser;

use crate::page::{self, DashboardPage, screenshot_dir};
use crate::promotion::{orders, start_stages};
use crate::test_fleet::TestFleet;

async fn click_in(page: &DashboardPage<'_>, parent: &str, testid: &str) -> Result<()> {
    let script = format!(
        "const button = document.querySelector('{parent} [data-testid={testid}]'); button?.click(); return !!button"
    );
    page.wait_until(&format!("{parent} has {testid}"), &script)
        .await
}

async fn run_all_checks(page: &DashboardPage<'_>, dir: &Path, stages: &TestFleet) -> Result<()> {
    const TEAM_IN_EU: &str = "tr[data-name=orders] td[data-name=eu]";
    let flags = "--team orders --fleet staging --commit 9fceb02d0ae598e9 --wait";
    stages.publish(&orders(&["/orders/a"]), flags, 0).await?;
    stages
        .run("fleets enforce --second-person --fleet eu", 0)
        .await?;
    page.sign_in().await?;
    page.open("/fleets/promotion", "Fleets").await?;

    click_in(page, "th[data-name=us]", "promotion-rule").await?;
    let choose = "const from = document.querySelector('[data-testid=rule-from]'); if (!from) return false; from.value = 'staging'; from.dispatchEvent(new Event('change', {bubbles: true})); return true";
    page.wait_until("staging is chosen", choose).await?;
    page.screenshot_and_audit(dir, "promotion-rule").await?;
    page.click("dialog-submit").await?;
    page.wait_for_match(
        "tr[data-name=orders] td[data-name=us]",
        "9fceb02d.*not judged",
    )
    .await?;

    click_in(page, "th[data-name=eu]", "fleet-variables").await?;
    page.wait_for_element("variable-lines").await?;
    page.paste("variable-lines", "REGION=5\nSTAGE=production")
        .await?;
    page.screenshot_and_audit(dir, "fleet-variables").await?;
    page.click("dialog-submit").await?;
    page.wait_for_text("toast", "variables are saved").await?;
    ensure!(stages.get("/v1/fleets/eu/variables").await?["variables"]["REGION"] == "5");
    page.screenshot_and_audit(dir, "promotion").await?;

    click_in(page, TEAM_IN_EU, "promote").await?;
    page.wait_for_match(
        "dialog[open]",
        "9fceb02d of team orders from staging to eu.*GET /orders/a",
    )
    .await?;
    page.screenshot_and_audit(dir, "promotion-dialog").await?;
    page.click("confirm").await?;
    page.wait_for_match(TEAM_IN_EU, "9fceb02d.*awaits approval")
        .await?;
    page.open("/configuration/changes/1?fleet=eu", "Change 1")
        .await?;
    page.wait_for_match("[data-testid=review]", "Promoted from.*staging.*/orders/5")
        .await?;
    page.wait_for_match(
        "[data-testid=approve-change][aria-disabled=true]",
        "another person",
    )
    .await?;

    stages.run("token create robot --role viewer", 0).await?;
    page.open("/tokens", "Tokens").await?;
    page.click("sign-person-out").await?;
    page.paste("person", "robot").await?;
    page.click("dialog-submit").await?;
    page.wait_for_text("sign-out-result", "Still valid: robot")
        .await?;
    page.screenshot_and_audit(dir, "sign-out").await?;
    page.assert_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_is_promoted_in_a_browser() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let dir = screenshot_dir()?;
    let stages = start_stages(1).await?;
    let browser = Browser::start(&binaries, stages.group.dir.path()).await?;
    let mut page = DashboardPage::new(&browser, &stages.group, 0);
    page.axe = page::load_axe()?;
    let result = run_all_checks(&page, &dir, &stages).await;
    if result.is_err() {
        let _ = browser.screenshot(&dir.join("failure-promotion.png")).await;
    }
    browser.quit().await;
    result
}
