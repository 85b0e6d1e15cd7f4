//! Fifteen everyday tasks. Each reaches its answer, or the dialog that does it, within three clicks of the overview.

use anyhow::Result;
use jepsen_like_tests::company::{FAILING_TEAM, MEMBER, REMOVED_PATH};
use serde_json::Value;

use super::{CompanyPage, in_browser};

const MAX_CLICKS: usize = 3;
const SIDEBAR: &str = ".side nav";
const PAGE: &str = "#sheet";
const DIALOG: &str = "dialog[open]";

impl CompanyPage<'_> {
    /// Goes from the overview through `clicks`, each a scope and a text, and waits for `pattern` in `selector`.
    async fn reach(&self, clicks: &[(&str, &str)], selector: &str, pattern: &str) -> Result<()> {
        assert!(clicks.len() <= MAX_CLICKS);
        self.browser
            .run_script("document.querySelector('dialog[open]')?.close()")
            .await?;
        self.click("nav-o").await?;
        self.wait_for_text("page-title", "Overview").await?;
        for (scope, text) in clicks {
            self.click_text(scope, text).await?;
        }
        self.wait_for_match(selector, pattern).await
    }
}

async fn ask_about_endpoints_and_keys(page: &CompanyPage<'_>) -> Result<()> {
    let endpoints = (SIDEBAR, "Endpoints");
    page.reach(
        &[endpoints, (PAGE, "Unused")],
        ".head-context",
        "^32 of 152",
    )
    .await?;
    page.wait_for_text("history", "less than 30 days").await?;
    let checkouts = (PAGE, "POST /orders/v1/checkouts");
    let history = "v7 changed it.*maria.lindqvist [0-9a-f]{8} Give checkouts more time";
    page.reach(
        &[endpoints, checkouts],
        "[data-testid=endpoint-changes]",
        history,
    )
    .await?;
    page.reach(
        &[endpoints, checkouts],
        "[data-testid=callers]",
        "willow-retail",
    )
    .await?;

    let access = (SIDEBAR, "Access");
    page.reach(
        &[access, (PAGE, "Requests")],
        "[data-testid=key-row]",
        "^willow-retail",
    )
    .await?;
    let roles = [access, (PAGE, "maple-retail"), (PAGE, "Change roles")];
    page.reach(&roles, DIALOG, "Fleet production").await?;
    page.paste("key-roles", "gold").await?;
    page.click("dialog-submit").await?;
    page.wait_for_match("[data-testid=facts]", "Roles gold")
        .await?;
    page.click("export-usage").await?;
    let file = page
        .browser
        .wait_for_download(".csv", crate::group::TIMEOUT)
        .await?;
    crate::teams::assert_contains(
        &std::fs::read_to_string(file)?,
        &["day,key,requests", ",maple-retail,"],
    );
    Ok(())
}

async fn operate_the_platform(page: &CompanyPage<'_>) -> Result<()> {
    page.reach(
        &[(SIDEBAR, "Tokens"), (PAGE, "Create token")],
        DIALOG,
        "Create a token",
    )
    .await?;
    let promotion = [(SIDEBAR, "Fleets"), (PAGE, "Promotion")];
    page.reach(&promotion, "tr[data-name=orders]", "awaits approval")
        .await?;
    let objective = [
        (SIDEBAR, "Incidents"),
        (PAGE, "Objectives"),
        (PAGE, "Add objective"),
    ];
    page.reach(&objective, DIALOG, "Fleet production").await?;
    page.paste("objective-name", "carts").await?;
    page.paste("objective-endpoints", "GET /orders/v1/carts")
        .await?;
    page.wait_for_text("objective-preview", "left").await?;

    let approval = [
        (PAGE, "v8 awaits approval"),
        (PAGE, "Review"),
        (".head", "Approve"),
    ];
    page.reach(&approval, DIALOG, "Approve change p2.*Fleet production")
        .await?;
    page.click("confirm").await?;
    page.wait_for_output("queue show p2 --fleet production", "approved by admin")
        .await
}

async fn work_in_a_team(page: &CompanyPage<'_>) -> Result<()> {
    page.wait_for_query("fleet=production").await?;
    page.wait_for_query("team=orders").await?;
    let configuration = (SIDEBAR, "Configuration");
    let changes = (PAGE, "Changes");
    page.reach(
        &[configuration, changes],
        "[data-testid=change-row]",
        "^7: orders.*awaits approval[^|]*\\|6: orders",
    )
    .await?;
    let removal = format!(
        "{} was called by .*willow-retail",
        REMOVED_PATH.replace('{', "\\{")
    );
    page.reach(
        &[configuration, changes, (PAGE, "Review")],
        "[data-testid=review]",
        &removal,
    )
    .await?;

    let edit = [
        (SIDEBAR, "Endpoints"),
        (PAGE, "PUT /orders/v1/returns/{id}"),
        (PAGE, "Edit"),
    ];
    page.reach(
        &edit,
        "[data-testid=form-title]",
        "^PUT /orders/v1/returns/",
    )
    .await?;
    let timeout = "const field = document.querySelector('.form-body input[id$=\"/timeout\"]'); field.value = '9s'; return field.dispatchEvent(new Event('input', {bubbles: true}))";
    page.wait_until("the timeout is changed", timeout).await?;
    page.click("publish").await?;
    page.wait_for_match(
        DIALOG,
        "Fleet production(?=.*PUT /orders/v1/returns/).*including change 7",
    )
    .await?;

    page.reach(
        &[configuration, (PAGE, "Teams"), (".c-menu", "Roll back")],
        DIALOG,
        "endpoints of orders.*Fleet production",
    )
    .await?;
    page.browser
        .run_script("document.querySelector('dialog[open]').close()")
        .await?;
    page.click("nav-t").await?;
    page.click_text(".ranges", "6 h").await?;
    page.click("nav-i").await?;
    page.wait_for_query("team=orders&range=6h").await
}

async fn respond_to_an_outage(page: &CompanyPage<'_>) -> Result<()> {
    let line = format!(
        "token create on-call --grant member --team {FAILING_TEAM} --fleets production --output json"
    );
    let created: Value = serde_json::from_str(
        &page
            .group
            .run("admin", &Vec::from_iter(line.split(' ')))
            .await?,
    )?;
    std::fs::write(
        page.group.token_file("on-call"),
        created["token"].as_str().unwrap_or_default(),
    )?;
    page.group.set_outage(true);
    let host = page.group.failing_host().to_string();
    page.wait_for_output("incidents --fleet production", "responded with 503")
        .await?;
    page.first_visit("on-call").await?;
    let incidents = (SIDEBAR, "Incidents");
    let incident = ("[data-testid=incidents]", "responded with 503");
    page.reach(
        &[incidents, incident],
        "[data-testid=details]",
        &format!("{host}.*responded with 503"),
    )
    .await?;
    page.reach(
        &[
            incidents,
            incident,
            ("[data-testid=details]", "Acknowledge"),
        ],
        "[data-testid=details]",
        "on-call",
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_everyday_task_is_within_three_clicks_of_the_overview() -> Result<()> {
    in_browser("tasks", async |page| {
        page.first_visit(MEMBER).await?;
        work_in_a_team(page).await?;
        page.first_visit("admin").await?;
        ask_about_endpoints_and_keys(page).await?;
        operate_the_platform(page).await?;
        respond_to_an_outage(page).await
    })
    .await
}
