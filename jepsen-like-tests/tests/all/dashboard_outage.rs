//! Takes an outage of two endpoints through acknowledgement and silences, in a real browser and against a real receiver.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    browser::Browser,
    http::HttpRequest,
    wait::{PollResult, until},
};
use serde_json::{Value, json};

use crate::destinations::WebhookReceiver;
use crate::group::TIMEOUT;
use crate::page::{self, DashboardPage, screenshot_dir};
use crate::test_fleet::TestFleet;

const PATHS: [&str; 2] = ["/first", "/second"];

/// Returns the id of one of the outage's incidents, once both endpoints have one.
async fn begin_outage(fleet: &TestFleet) -> Result<u64> {
    let mut document = fleet.document("broken");
    let endpoints = document["endpoints"].as_array_mut().context("endpoints")?;
    endpoints.extend(PATHS.map(|path| {
        json!({"endpoint": path, "backend": [{"host": ["http://127.0.0.1:10"], "url_pattern": path}]})
    }));
    fleet.publish(&document, "--wait", 0).await?;
    for path in PATHS.repeat(20) {
        HttpRequest::get(path)
            .send(fleet.pool.public(0), TIMEOUT)
            .await?;
    }
    until("both endpoints have an incident", 3 * TIMEOUT, || async {
        let incidents = endpoint_incidents(fleet).await?;
        Ok(
            match incidents.first().and_then(|first| first["id"].as_u64()) {
                Some(id) if incidents.len() == PATHS.len() => PollResult::Ready(id),
                _ => PollResult::Pending(json!(incidents).to_string()),
            },
        )
    })
    .await
}

async fn endpoint_incidents(fleet: &TestFleet) -> Result<Vec<Value>> {
    let list = fleet.get("/v1/incidents").await?;
    let mut incidents = list["incidents"].as_array().context("incidents")?.clone();
    incidents.retain(|incident| incident["kind"] == "endpoint-failing");
    Ok(incidents)
}

async fn wait_for_event(webhook: &WebhookReceiver, event: &str) -> Result<Value> {
    until(&format!("the receiver gets {event}"), TIMEOUT, || async {
        let bodies = Vec::from_iter(webhook.requests().into_iter().map(|request| request.body));
        Ok(match bodies.iter().find(|body| body["type"] == event) {
            Some(body) => PollResult::Ready(body.clone()),
            None => PollResult::Pending(json!(bodies).to_string()),
        })
    })
    .await
}

async fn silence_for(page: &DashboardPage<'_>, label: &str) -> Result<()> {
    let script = format!(
        "const button = [...document.querySelectorAll('[data-testid=silence]')].find(button => button.textContent.includes('{label}')); button?.click(); return !!button"
    );
    page.wait_until("the silence is offered", &script).await?;
    page.wait_for_text("toast", label).await
}

async fn silence_count(fleet: &TestFleet) -> Result<usize> {
    let list = fleet.get("/v1/silences").await?;
    Ok(list["silences"].as_array().context("silences")?.len())
}

async fn run_all_checks(page: &DashboardPage<'_>, fleet: &TestFleet) -> Result<()> {
    const IS_NOT_SILENCED: &str = "return !document.querySelector('[data-testid=unsilence]')";
    let webhook = WebhookReceiver::start().await?;
    let add = format!(
        "notifications add hook --url {} --severity critical",
        webhook.url()
    );
    fleet.run(&add, 0).await?;
    let id = begin_outage(fleet).await?;
    wait_for_event(&webhook, "incident.opened").await?;
    page.sign_in().await?;
    page.open(&format!("/incidents/{id}"), "Incidents").await?;

    page.click("acknowledge").await?;
    let message = wait_for_event(&webhook, "incident.acknowledged").await?;
    let size = message["incident"]["group"]["size"].as_u64();
    ensure!(size >= Some(2), "{message}");
    for incident in endpoint_incidents(fleet).await? {
        ensure!(incident["acknowledged_by"] == "admin", "{incident}");
    }

    silence_for(page, "7 days").await?;
    silence_for(page, "1 hour").await?;
    ensure!(silence_count(fleet).await? == 1, "the silences stack");
    page.click("unsilence").await?;
    page.wait_until("the incident is active at once", IS_NOT_SILENCED)
        .await?;
    ensure!(silence_count(fleet).await? == 0);

    let maintenance = json!({"labels": {"fleet": "default"}, "duration_s": 3_600});
    fleet.group.post(0, "/v1/silences", &maintenance).await?;
    page.click("unsilence").await?;
    page.wait_for_match("dialog[open]", "wider silence.*fleet=default")
        .await?;
    ensure!(silence_count(fleet).await? == 1, "it has ended unasked");
    page.click("confirm").await?;
    page.wait_until("the wider silence has ended", IS_NOT_SILENCED)
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_is_acknowledged_as_a_whole_and_its_last_silence_holds() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let browser = Browser::start(&binaries, fleet.group.dir.path()).await?;
    let result = run_all_checks(&DashboardPage::new(&browser, &fleet.group, 0), &fleet).await;
    if result.is_err() {
        let _ = browser
            .screenshot(&screenshot_dir()?.join("failure-outage.png"))
            .await;
    }
    browser.quit().await;
    result
}
