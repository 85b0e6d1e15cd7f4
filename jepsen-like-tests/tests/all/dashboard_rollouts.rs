//! A staged rollout in a real browser: labels are seen, a policy is set, and a version is published, paused, approved and taken back.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::Backend;
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::ports;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::path::Path;

use crate::demand::Demand;
use crate::group::Group;
use crate::page;
use crate::page::{Page, pictures};
use crate::pool::Pool;

const ZONES: [&str; 3] = ["fra", "ams", "fra"];
const WIDE: (u32, u32) = (1440, 900);

/// Of what the clients ask nothing fails: a rollout would blame the backend, and pause.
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

/// Waits until what `selector` finds, joined by `|`, matches a regular expression.
async fn says(page: &Page<'_>, selector: &str, pattern: &str) -> Result<()> {
    let (find, wanted) = (Value::from(selector), Value::from(pattern));
    let script = format!(
        "const text = [...document.querySelectorAll({find})].map(e => e.innerText.trim().replace(/\\s+/g, ' ')).join('|'); return new RegExp({wanted}).test(text) || text"
    );
    page.holds(&format!("{selector} says {pattern}"), &script)
        .await
}

async fn labels_are_seen(page: &Page<'_>, dir: &Path, pool: &Pool) -> Result<()> {
    page.open("/nodes?group=zone", "Nodes").await?;
    let labels = "tbody .c-labels";
    says(page, labels, r"^zone=ams\|zone=fra\|zone=fra$").await?;
    page.snap(&dir.join("labels-nodes.png"), WIDE, "light")
        .await?;
    page.open(&format!("/nodes/{}", pool.id(1)), "node-2")
        .await?;
    page.shows("labels", "zone=ams").await?;
    page.snap(&dir.join("labels-node.png"), WIDE, "light")
        .await?;
    let follow = "document.querySelector('[data-testid=\"labels\"] a:last-child').click()";
    page.browser.run(follow).await?;
    says(page, "tbody .c-host", "^node-2$").await
}

async fn a_policy_is_set_and_the_fleet_frozen(page: &Page<'_>, dir: &Path) -> Result<()> {
    page.open("/configuration", "Configuration").await?;
    page.click("policy").await?;
    page.shows("policy-preview", "all nodes at once").await?;
    let own = "document.querySelector('dialog[open] .segments button:last-child').click()";
    page.browser.run(own).await?;
    page.is_there("canary").await?;
    page.paste("canary", "many").await?;
    page.click("policy-save").await?;
    page.shows("policy-wrong", "many").await?;
    for (field, text) in [("canary", "1"), ("verify_s", "4"), ("approval", "true")] {
        page.paste(field, text).await?;
    }
    page.click("policy-save").await?;
    page.shows("toast", "policy is saved").await?;
    page.click("policy").await?;
    page.shows("policy-preview", "3 nodes in 2 steps").await?;
    page.picture(dir, "rollout-policy").await?;
    page.paste("freeze-reason", "Sale").await?;
    page.click("freeze").await?;
    page.shows("policy", "frozen").await
}

/// Up to the question before a draft is published.
async fn ask_to_publish(page: &Page<'_>, text: &str) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    let has_text = "return document.querySelector('[data-testid=\"editor\"]')?.value.length > 2";
    page.holds("the editor has a text", has_text).await?;
    page.paste("editor", text).await?;
    page.click("check").await?;
    page.paste("publish-message", "More time for orders")
        .await?;
    page.click("publish").await
}

async fn a_rollout_is_steered(page: &Page<'_>, dir: &Path, text: &str) -> Result<()> {
    ask_to_publish(page, text).await?;
    let told = "froze this fleet.*Sale.*3 nodes in 2 steps, and takes at least .*approval";
    says(page, "dialog[open]", told).await?;
    page.snap(&dir.join("rollout-question.png"), WIDE, "light")
        .await?;
    page.click("confirm").await?;
    page.click("pause").await?;
    page.shows("track-title", "v2 is paused").await?;
    page.click("resume").await?;
    page.shows("track-title", "v2 awaits approval").await?;
    let batches = r"^Canary 1 node.*applied.*\|Batch 1 2 nodes.*pending.*pending$";
    says(page, "[data-testid=batch]", batches).await?;
    says(page, ".compared", "errors .* on v2, .* on v1").await?;
    says(page, ".version", r"to approve, 1 of 3.*\|v1 on 2 of 3").await?;
    page.picture(dir, "rollout").await?;
    page.click("nav-o").await?;
    says(page, ".attention li", "v2 awaits approval 1 of 3").await?;
    page.snap(&dir.join("rollout-overview.png"), WIDE, "light")
        .await?;
    page.click("nav-c").await?;
    page.click("approve").await?;
    page.click("confirm").await?;
    says(page, ".staged .cell-head", "3 applied").await
}

async fn what_went_back_is_not_publishing(page: &Page<'_>, dir: &Path) -> Result<()> {
    page.click("abort").await?;
    says(page, "dialog[open]", "will return to v1").await?;
    page.click("confirm").await?;
    page.shows("track-title", "v2 was rolled back").await?;
    page.is_there("retry").await?;
    says(page, ".version", r"^v2 rolled back .*\|v1 on 3 of 3").await?;
    page.snap(&dir.join("rollout-back.png"), WIDE, "dark")
        .await?;
    page.click("nav-o").await?;
    let cell = "[aria-labelledby=configuration-title]";
    says(page, cell, "^Configuration.*v1 on 3 of 3 nodes").await?;
    page.snap(&dir.join("rollout-back-overview.png"), WIDE, "light")
        .await?;
    page.open("/events?tab=audit&kind=configuration", "Events and audit")
        .await?;
    let trail = "aborted the rollout of v2.*approved.*resumed.*paused.*froze fleet default";
    says(page, "[data-testid=event-row]", trail).await
}

async fn the_editor_starts_from_the_serving_version(page: &Page<'_>, dir: &Path) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    says(page, ".editor-head", "based on the serving v1, not on v2").await?;
    let has_old_timeout =
        r#"return /"timeout": "2s"/.test(document.querySelector('[data-testid="editor"]')?.value)"#;
    page.holds("the editor has the text of v1", has_old_timeout)
        .await?;
    page.picture(dir, "rollout-back-editor").await
}

async fn failed_content_is_refused(page: &Page<'_>, dir: &Path, text: &str) -> Result<()> {
    page.open("/configuration", "Configuration").await?;
    page.click("roll-back").await?;
    says(
        page,
        "dialog[open]",
        "v1 is published again.*serve it already",
    )
    .await?;
    page.click("confirm").await?;
    page.shows("progress", "Published v3").await?;
    ask_to_publish(page, text).await?;
    page.click("confirm").await?;
    says(page, "dialog[open] [role=alert]", "rollout retry").await?;
    page.snap(&dir.join("rollout-refused.png"), WIDE, "light")
        .await
}

/// Makes a hundred batches of ten nodes out of the answer about a rollout; one node of the batch at work is in trouble.
const CROWD: &str = "const real = window.fetch; window.fetch = async (...a) => {
    const answer = await real(...a);
    if (!/rollouts\\/\\d+\\?/.test(a[0].url ?? a[0])) return answer;
    const it = await answer.json(), first = it.batches[0];
    const node = (b, n) => ({...first.nodes[0], name: `gateway-amsterdam-${b}-${n}`, step: b < 40 ? 'applied' : 'pending'});
    it.batches = Array.from({length: 100}, (_, b) => ({...first, passed: b < 40, nodes: Array.from({length: 10}, (_, n) => node(b, n))}));
    Object.assign(it.batches[40].nodes[9], {step: 'held', node_state: 'unreachable'});
    return new Response(JSON.stringify({...it, batch: 40}));
}";

/// The rollout of an older version is kept, and a thousand nodes make the page no longer.
async fn a_large_track_is_bounded(page: &Page<'_>, dir: &Path) -> Result<()> {
    let key = page.browser.before_pages(CROWD).await?;
    page.open("/configuration/2", "Configuration").await?;
    let columns = r"^Canary[^|]*\|Batches 1 to 39[^|]*and 384 applied\|Batch 40 [^|]*?-40-9 held[^|]*\|Batches 41 to 99[^|]*$";
    says(page, "[data-testid=batch]", columns).await?;
    page.picture(dir, "rollout-large").await?;
    page.browser.not_before_pages(key).await
}

async fn a_restart_has_the_same_track(page: &Page<'_>) -> Result<()> {
    page.open("/configuration", "Configuration").await?;
    page.shows("policy", "frozen").await?;
    page.click("policy").await?;
    page.click("freeze").await?;
    page.shows("toast", "unfrozen").await?;
    let path = "/v1/fleets/default/rollouts?verify_s=0&approval=false";
    page.group
        .ask(0, Ask::json("POST", path, &json!({})))
        .await?
        .ok()?;
    says(
        page,
        ".staged .cell-head",
        "^Restarted all gateways 3 applied",
    )
    .await
}

/// Two endpoints go, and only the ticked one is excused.
async fn only_ticked_changes_are_declared(page: &Page<'_>, dir: &Path, text: &str) -> Result<()> {
    let renamed = text.replace("/slow", "/fast").replace("/home/", "/homes/");
    ask_to_publish(page, &renamed).await?;
    says(
        page,
        "dialog[open] .choice",
        r"^[^|]*/home/[^|]*\|[^|]*/slow[^|]*$",
    )
    .await?;
    page.click("choice").await?;
    page.picture(dir, "rollout-intended").await?;
    page.click("confirm").await?;
    page.shows("track-title", "v4").await?;
    let rollout = page.api("/v1/fleets/default/rollouts/3").await?;
    ensure!(
        rollout["expected"] == json!(["removed:GET /home/{id}"]),
        "{rollout}"
    );
    Ok(())
}

async fn everything(page: &Page<'_>, dir: &Path, pool: &Pool, backend: &str) -> Result<()> {
    let document = |timeout| document(backend, timeout);
    let first = serde_json::from_str(&document("2s"))?;
    pool.publish_document(page.group, &first).await?;
    let demand = Demand::start(pool, ZONES.len());
    page.sign_in().await?;
    labels_are_seen(page, dir, pool).await?;
    a_policy_is_set_and_the_fleet_frozen(page, dir).await?;
    a_rollout_is_steered(page, dir, &document("3s")).await?;
    what_went_back_is_not_publishing(page, dir).await?;
    demand.end().await?;
    let nodes = page.api("/v1/nodes").await?;
    let nodes = nodes["nodes"].as_array().context("nodes")?;
    let are_back = nodes.iter().all(|node| node["applied_version"] == 1);
    ensure!(are_back, "{nodes:?}");
    the_editor_starts_from_the_serving_version(page, dir).await?;
    failed_content_is_refused(page, dir, &document("3s")).await?;
    a_large_track_is_bounded(page, dir).await?;
    a_restart_has_the_same_track(page).await?;
    only_ticked_changes_are_declared(page, dir, &document("2s")).await?;
    page.was_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollout_is_followed_and_steered_in_a_browser() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    let axe = page::axe()?;
    let dir = pictures()?;
    let group = Group::start(1).await?;
    let labels = |at: usize| format!("labels:\n  tier: edge\n  zone: {}\n", ZONES[at]);
    let count = ZONES.len();
    let pool = Pool::start_on(&group, count, |_| Ipv4Addr::LOCALHOST, labels, count).await?;
    let backend = Backend::start(ports::reserve_many(1)?[0]).await?;
    let browser = Browser::start(&programs, group.dir.path()).await?;
    let mut page = Page::new(&browser, &group, 0);
    page.axe = axe;
    let done = everything(&page, &dir, &pool, &backend.url()).await;
    if done.is_err() {
        // Whatever the page shows now tells more than the error.
        let _ = browser.screenshot(&dir.join("failure-rollouts.png")).await;
    }
    browser.quit().await;
    done
}
