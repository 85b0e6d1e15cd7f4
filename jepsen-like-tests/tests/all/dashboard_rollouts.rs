//! Tests a staged rollout in a real browser: viewing labels, setting a policy, and publishing, pausing, approving and aborting a
//! version.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports;
use serde_json::json;
use std::net::Ipv4Addr;
use std::path::Path;

use crate::group::ManagerGroup;
use crate::load::LoadGenerator;
use crate::page;
use crate::page::{DashboardPage, screenshot_dir};
use crate::pool::NodePool;

const ZONES: [&str; 3] = ["fra", "ams", "fra"];
const DESKTOP_SIZE: (u32, u32) = (1440, 900);

/// A document whose endpoints all succeed. Otherwise the rollout would blame the backend and pause.
fn document(host: &str, timeout: &str) -> String {
    let backend = json!([{"url_pattern": "/users/7", "host": [host]}]);
    let paths = [
        "/users/{id}",
        "/orders/{id}",
        "/home/{id}",
        "/documents/{name}",
        "/slow",
    ];
    let endpoints = paths.map(|path| json!({"endpoint": path, "backend": backend}));
    format!(
        "{:#}",
        json!({"version": 3, "timeout": timeout, "endpoints": endpoints})
    )
}

async fn labels_are_displayed(page: &DashboardPage<'_>, dir: &Path, pool: &NodePool) -> Result<()> {
    page.open("/nodes?group=zone", "Nodes").await?;
    let labels = "tbody .c-labels";
    page.wait_for_match(labels, r"^zone=ams\|zone=fra\|zone=fra$")
        .await?;
    page.screenshot(&dir.join("labels-nodes.png"), DESKTOP_SIZE, "light")
        .await?;
    page.open(&format!("/nodes/{}", pool.id(1)), "node-2")
        .await?;
    page.wait_for_text("labels", "zone=ams").await?;
    page.screenshot(&dir.join("labels-node.png"), DESKTOP_SIZE, "light")
        .await?;
    let follow = "document.querySelector('[data-testid=\"labels\"] a:last-child').click()";
    page.browser.run_script(follow).await?;
    page.wait_for_match("tbody .c-host", "^node-2$").await
}

async fn a_policy_is_set_and_the_fleet_frozen(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    page.open("/configuration", "Configuration").await?;
    page.click("policy").await?;
    page.wait_for_text("policy-preview", "all nodes at once")
        .await?;
    let select_custom =
        "document.querySelector('dialog[open] .segments button:nth-child(3)').click()";
    page.browser.run_script(select_custom).await?;
    page.wait_for_element("canary").await?;
    page.paste("canary", "many").await?;
    page.click("policy-save").await?;
    page.wait_for_text("policy-wrong", "many").await?;
    for (field, text) in [("canary", "1"), ("verify_s", "4"), ("approval", "true")] {
        page.paste(field, text).await?;
    }
    page.click("policy-save").await?;
    page.wait_for_text("toast", "policy is saved").await?;
    page.click("policy").await?;
    page.wait_for_text("policy-preview", "3 nodes in 2 steps")
        .await?;
    page.screenshot_and_audit(dir, "rollout-policy").await?;
    page.paste("freeze-reason", "Sale").await?;
    page.click("freeze").await?;
    page.wait_for_text("policy", "frozen").await
}

/// Enters `text` as a draft and opens the dialog that confirms its publication.
async fn open_publish_dialog(page: &DashboardPage<'_>, text: &str) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    page.paste_draft(text).await?;
    page.click("check").await?;
    page.paste("publish-message", "More time for orders")
        .await?;
    page.click("publish").await
}

async fn a_rollout_is_paused_and_approved(
    page: &DashboardPage<'_>,
    dir: &Path,
    text: &str,
) -> Result<()> {
    open_publish_dialog(page, text).await?;
    let expected = "froze this fleet.*Sale.*3 nodes in 2 steps, and takes at least .*approval";
    page.wait_for_match("dialog[open]", expected).await?;
    page.screenshot(&dir.join("rollout-question.png"), DESKTOP_SIZE, "light")
        .await?;
    page.click("confirm").await?;
    page.click("pause").await?;
    page.wait_for_text("track-title", "v2 is paused").await?;
    page.click("resume").await?;
    page.wait_for_text("track-title", "v2 awaits approval")
        .await?;
    let batches = r"^Canary 1 node.*applied.*\|Batch 1 2 nodes.*pending.*pending$";
    page.wait_for_match("[data-testid=batch]", batches).await?;
    page.wait_for_match(".compared", "errors .* on v2, .* on v1")
        .await?;
    page.wait_for_match(".version", r"to approve, 1 of 3.*\|v1 on 2 of 3")
        .await?;
    page.screenshot_and_audit(dir, "rollout").await?;
    page.click("nav-o").await?;
    page.wait_for_match(".attention li", "v2 awaits approval 1 of 3")
        .await?;
    page.screenshot(&dir.join("rollout-overview.png"), DESKTOP_SIZE, "light")
        .await?;
    page.click("nav-c").await?;
    page.click("approve").await?;
    page.click("confirm").await?;
    page.wait_for_match(".staged .cell-head", "3 applied").await
}

async fn an_aborted_version_appears_rolled_back(
    page: &DashboardPage<'_>,
    dir: &Path,
) -> Result<()> {
    page.click("abort").await?;
    page.wait_for_match("dialog[open]", "will return to v1.*(Changes|Adds|Removes) ")
        .await?;
    page.click("confirm").await?;
    page.wait_for_text("track-title", "v2 was rolled back")
        .await?;
    page.wait_for_element("retry").await?;
    page.wait_for_match(".version", r"^v2 rolled back .*\|v1 on 3 of 3")
        .await?;
    page.screenshot(&dir.join("rollout-back.png"), DESKTOP_SIZE, "dark")
        .await?;
    page.click("nav-o").await?;
    let cell = "[aria-labelledby=configuration-title]";
    page.wait_for_match(cell, "^Configuration.*v1 on 3 of 3 nodes")
        .await?;
    page.screenshot(
        &dir.join("rollout-back-overview.png"),
        DESKTOP_SIZE,
        "light",
    )
    .await?;
    page.open("/events?tab=audit&kind=configuration", "Events and audit")
        .await?;
    let trail = "aborted the rollout of v2.*approved.*resumed.*paused.*froze fleet default";
    page.wait_for_match("[data-testid=event-row]", trail).await
}

async fn the_editor_starts_from_the_serving_version(
    page: &DashboardPage<'_>,
    dir: &Path,
) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    page.wait_for_match(".editor-head", "based on v1, not on v2")
        .await?;
    page.wait_for_editor_text(r#""timeout": "2s""#).await?;
    page.screenshot_and_audit(dir, "rollout-back-editor").await
}

async fn failed_content_is_refused(page: &DashboardPage<'_>, dir: &Path, text: &str) -> Result<()> {
    page.open("/configuration", "Configuration").await?;
    page.click("roll-back").await?;
    page.wait_for_match("dialog[open]", "v1 is published again.*serve it already")
        .await?;
    page.click("confirm").await?;
    page.wait_for_text("progress", "Published v3").await?;
    open_publish_dialog(page, text).await?;
    page.wait_for_match("dialog[open] .choice", "Retry this content")
        .await?;
    page.screenshot(&dir.join("rollout-refused.png"), DESKTOP_SIZE, "light")
        .await
}

/// Rewrites the API's rollout response to have a hundred batches of ten nodes, with one unreachable node in the current batch.
const LARGE_ROLLOUT_SCRIPT: &str = "const real = window.fetch; window.fetch = async (...a) => {
    const answer = await real(...a);
    if (!/rollouts\\/\\d+\\?/.test(a[0].url ?? a[0])) return answer;
    const it = await answer.json(), first = it.batches[0];
    const node = (b, n) => ({...first.nodes[0], name: `gateway-amsterdam-${b}-${n}`, step: b < 40 ? 'applied' : 'pending'});
    it.batches = Array.from({length: 100}, (_, b) => ({...first, passed: b < 40, nodes: Array.from({length: 10}, (_, n) => node(b, n))}));
    Object.assign(it.batches[40].nodes[9], {step: 'held', node_state: 'unreachable'});
    return new Response(JSON.stringify({...it, batch: 40}));
}";

/// An older version's rollout can still be viewed, and its batches collapse so that a thousand nodes do not lengthen the page.
async fn a_large_rollout_is_collapsed(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    let key = page.browser.add_init_script(LARGE_ROLLOUT_SCRIPT).await?;
    page.open("/configuration/2", "Configuration").await?;
    let columns = r"^Canary[^|]*\|Batches 1 to 39[^|]*and 384 applied\|Batch 40 [^|]*?-40-9 held[^|]*\|Batches 41 to 99[^|]*$";
    page.wait_for_match("[data-testid=batch]", columns).await?;
    page.screenshot_and_audit(dir, "rollout-large").await?;
    page.browser.remove_init_script(key).await
}

async fn a_restart_appears_as_a_rollout(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/configuration", "Configuration").await?;
    page.wait_for_text("policy", "frozen").await?;
    page.click("policy").await?;
    page.click("freeze").await?;
    page.wait_for_text("toast", "unfrozen").await?;
    let path = "/v1/fleets/default/rollouts?verify_s=0&approval=false";
    page.group
        .request(0, HttpRequest::json("POST", path, &json!({})))
        .await?
        .ok()?;
    page.wait_for_match(".staged .cell-head", "^Restarted all gateways 3 applied")
        .await
}

/// The version removes two endpoints, and only the ticked removal is declared as intended.
async fn only_ticked_changes_are_declared(
    page: &DashboardPage<'_>,
    dir: &Path,
    text: &str,
) -> Result<()> {
    let renamed = text.replace("/slow", "/fast").replace("/home/", "/homes/");
    open_publish_dialog(page, &renamed).await?;
    page.wait_for_match(
        "dialog[open] .choice",
        r"^[^|]*/home/[^|]*\|[^|]*/slow[^|]*$",
    )
    .await?;
    page.click("choice").await?;
    page.screenshot_and_audit(dir, "rollout-intended").await?;
    page.click("confirm").await?;
    page.wait_for_text("track-title", "v4").await?;
    let rollout = page.api("/v1/fleets/default/rollouts/3").await?;
    ensure!(
        rollout["expected"] == json!(["removed:GET /home/{id}"]),
        "{rollout}"
    );
    Ok(())
}

async fn run_all_checks(
    page: &DashboardPage<'_>,
    dir: &Path,
    pool: &NodePool,
    backend: &str,
) -> Result<()> {
    let document = |timeout| document(backend, timeout);
    let first = serde_json::from_str(&document("2s"))?;
    pool.publish_document(page.group, &first).await?;
    let load_generator = LoadGenerator::start(pool, ZONES.len());
    page.sign_in().await?;
    labels_are_displayed(page, dir, pool).await?;
    a_policy_is_set_and_the_fleet_frozen(page, dir).await?;
    a_rollout_is_paused_and_approved(page, dir, &document("3s")).await?;
    an_aborted_version_appears_rolled_back(page, dir).await?;
    load_generator.stop().await?;
    let nodes = page.api("/v1/nodes").await?;
    let nodes = nodes["nodes"].as_array().context("nodes")?;
    let are_back = nodes.iter().all(|node| node["applied_version"] == 1);
    ensure!(are_back, "{nodes:?}");
    the_editor_starts_from_the_serving_version(page, dir).await?;
    failed_content_is_refused(page, dir, &document("3s")).await?;
    a_large_rollout_is_collapsed(page, dir).await?;
    a_restart_appears_as_a_rollout(page).await?;
    only_ticked_changes_are_declared(page, dir, &document("2s")).await?;
    page.assert_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollout_is_followed_and_steered_in_a_browser() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let axe = page::load_axe()?;
    let dir = screenshot_dir()?;
    let group = ManagerGroup::start(1).await?;
    let labels = |index: usize| format!("labels:\n  tier: edge\n  zone: {}\n", ZONES[index]);
    let count = ZONES.len();
    let pool = NodePool::start_on(&group, count, |_| Ipv4Addr::LOCALHOST, labels, count).await?;
    let backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let mut page = DashboardPage::new(&browser, &group, 0);
    page.axe = axe;
    let result = run_all_checks(&page, &dir, &pool, &backend.url()).await;
    if result.is_err() {
        // A screenshot of the page explains a failure better than the error alone.
        let _ = browser.screenshot(&dir.join("failure-rollouts.png")).await;
    }
    browser.quit().await;
    result
}
