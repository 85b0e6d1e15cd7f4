//! Tests every dashboard page in a real browser, against three managers and two nodes. Each page is opened by URL, and versions
//! are published, adopted and rolled back. Screenshots of all pages in both themes are saved in `target/tmp/dashboard`. The other
//! actions are tested in `dashboard_actions.rs`.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::ports;
use serde_json::{Value, json};
use std::path::Path;

use crate::group::ManagerGroup;
use crate::load::{LoadGenerator, MIN_RESPONSES_FOR_CHARTS};
use crate::page::{DashboardPage, screenshot_dir};
use crate::pool::NodePool;
use crate::{load, page, traffic_checks};

const NODES: usize = 2;
/// The screenshot name, URL path and expected title of each page.
const PAGES: [(&str, &str, &str); 16] = [
    ("overview", "/", "Overview"),
    ("nodes", "/nodes", "Nodes"),
    ("traffic", "/traffic", "Traffic"),
    ("configuration", "/configuration", "Configuration"),
    ("endpoints", "/configuration/endpoints", "Configuration"),
    ("editor", "/configuration/editor", "Configuration"),
    ("drift", "/configuration/drift", "Configuration"),
    ("incidents", "/incidents", "Incidents"),
    ("timeline", "/timeline", "Incidents"),
    ("revocations", "/access/revocations", "Access"),
    ("rate-limits", "/access/limits", "Access"),
    ("notifications", "/notifications", "Notifications"),
    ("managers", "/managers", "Managers"),
    ("licence", "/licence", "Licence"),
    ("events", "/events", "Events and audit"),
    ("tokens", "/tokens", "Tokens"),
];

async fn newest_version(page: &DashboardPage<'_>) -> Result<Value> {
    let list = page.api("/v1/fleets/default/versions").await?;
    Ok(list["versions"][0].clone())
}

async fn publish(page: &DashboardPage<'_>, text: &str, number: u64) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    page.paste_draft("{\n  \"version\": 3,\n  \"timeout\": \"2x\",\n  \"endpoints\": []\n}")
        .await?;
    page.click("check").await?;
    page.wait_for_text("findings", ":").await?;
    let blocked = page
        .browser
        .run_script("return document.querySelector('[data-testid=\"publish\"]').getAttribute('aria-disabled')")
        .await?;
    ensure!(blocked == "true", "a text with errors can be published");
    page.paste_draft(text).await?;
    page.click("check").await?;
    page.paste("publish-message", &format!("Version {number}"))
        .await?;
    page.click("publish").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", &format!("v{number} is published"))
        .await?;
    page.wait_until(
        "every node has applied it, as the page says",
        &format!(
            "const p = document.querySelector('[data-testid=\"progress\"]'); return !!p && p.dataset.version === '{number}' && p.dataset.applied === '{NODES}' && p.dataset.total === '{NODES}'"
        ),
    )
    .await?;
    let newest = newest_version(page).await?;
    ensure!(
        newest["number"] == number && newest["message"] == format!("Version {number}"),
        "{newest}"
    );
    Ok(())
}

async fn roll_back(page: &DashboardPage<'_>) -> Result<()> {
    let first = page.api("/v1/fleets/default/versions/1").await?;
    page.open("/configuration/1", "Configuration").await?;
    page.click("roll-back").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", "Rolled back to v1").await?;
    let newest = newest_version(page).await?;
    ensure!(
        newest["number"] == 3 && newest["digest"] == first["digest"],
        "version 3 is not the content of version 1: {newest}"
    );
    Ok(())
}

/// Checks the managers' metrics, which all managers have reported only after a few seconds.
async fn manager_metrics_are_displayed(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/managers", "Managers").await?;
    page.wait_for_text("commit-p99", " ms, p99").await?;
    page.wait_until(
        "each manager has a lag, the time of its fsyncs, and was heard",
        "const rows = [...document.querySelectorAll('[data-testid=\"manager\"]')].map(r => [...r.cells].slice(4, 7).map(c => c.innerText.trim()));
         return rows.length === 3 && rows.every(([lag, fsync, heard]) => / m?s$/.test(lag) && / ms$/.test(fsync) && /^itself$| ago$/.test(heard))",
    )
    .await?;
    page.wait_until(
        "commits and entries behind the leader have lines, and gossip has its round trip",
        "const lines = [...document.querySelectorAll('.chart')].map(c => [...c.querySelectorAll('path.line')].filter(l => l.getAttribute('d')).length);
         return lines.join() === '1,2' && /p50 [0-9.]+ ms, p99 [0-9.]+ ms/.test(document.querySelector('#sheet').innerText)",
    )
    .await
}

async fn keyboard_shortcuts_work(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/", "Overview").await?;
    let press = |key: &str| {
        format!(
            "document.body.dispatchEvent(new KeyboardEvent('keydown', {{key: '{key}', bubbles: true}})); return location.pathname"
        )
    };
    page.browser.run_script(&press("g")).await?;
    page.browser.run_script(&press("m")).await?;
    page.wait_for_text("page-title", "Managers").await?;
    ensure!(
        page.browser.run_script("return location.pathname").await? == "/managers",
        "the address stayed"
    );
    page.browser.run_script("history.back()").await?;
    page.wait_for_text("page-title", "Overview").await?;
    page.browser.run_script(&press("?")).await?;
    page.wait_until(
        "the list of keys is open",
        "return !!document.querySelector('dialog[open] .keys')",
    )
    .await
}

/// The node page shows the steps of applying its version and its send rate. The licence page shows the seat history.
async fn apply_steps_and_seat_history_are_displayed(
    page: &DashboardPage<'_>,
    id: &str,
    name: &str,
) -> Result<()> {
    page.open(&format!("/nodes/{id}"), name).await?;
    page.wait_until(
        "the steps of the version are done",
        "const steps = [...document.querySelectorAll('[data-testid=\"apply-step\"]')].map(s => s.innerText); return steps.length >= 3 && steps[0].startsWith('Received') && steps.some(s => s.startsWith('Serving'))",
    )
    .await?;
    page.wait_for_text("node-sent", "/s").await?;
    page.wait_for_text("node-failed", "failed").await?;
    page.open("/licence", "Licence").await?;
    page.wait_until(
        "the seats of the past are drawn",
        "return document.querySelector('[data-testid=\"seats-over-time\"] path.line.s-seats')?.getAttribute('d').length > 10",
    )
    .await
}

/// A viewer sees the required role before the node's file is requested, even when a link bypasses the disabled button.
async fn viewers_cannot_adopt(page: &DashboardPage<'_>) -> Result<()> {
    let body = json!({"name": "looks", "role": "viewer"});
    let created = page.group.post(0, "/v1/tokens", &body).await?;
    let node = page.api("/v1/nodes").await?["nodes"][0]["id"].clone();
    page.sign_out().await?;
    page.sign_in_with(created["token"].as_str().context("a token")?)
        .await?;
    page.open("/configuration/drift", "Configuration").await?;
    page.wait_until(
        "a viewer is told why there is no adopting",
        "const e = document.querySelector('[data-testid=\"adopt\"]'); return e?.getAttribute('aria-disabled') === 'true' && /operator/.test(e.title)",
    )
    .await?;
    let node = node.as_str().context("an id")?;
    page.open(
        &format!("/configuration/editor?node={node}"),
        "Configuration",
    )
    .await?;
    page.wait_for_text("toast", "This needs the operator role")
        .await?;
    page.sign_out().await?;
    page.sign_in().await
}

/// The sidebar shows the version number even while requests for the version fail.
async fn the_version_badge_needs_no_version_request(page: &DashboardPage<'_>) -> Result<()> {
    let fail_version_requests = "const real = window.fetch; window.fetch = (...a) => /versions/.test(a[0].url ?? a[0]) ? Promise.reject(new TypeError('lost')) : real(...a)";
    let key = page.browser.add_init_script(fail_version_requests).await?;
    page.open("/", "Overview").await?;
    let badge = "return document.querySelector('[data-testid=\"nav-c\"] .badge')?.innerText.trim() === 'v2'";
    page.wait_until("the badge tells the version", badge)
        .await?;
    page.browser.remove_init_script(key).await
}

/// The user's choice of columns survives a page reload.
async fn columns_survive_a_reload(page: &DashboardPage<'_>) -> Result<()> {
    let has_chosen_columns = "return !!document.querySelector('[data-testid=\"sort-address\"]') && !document.querySelector('[data-testid=\"sort-cpu\"]')";
    page.open("/nodes", "Nodes").await?;
    page.click("columns").await?;
    page.click("column-address").await?;
    page.click("column-cpu").await?;
    page.click("columns-done").await?;
    page.wait_until("the columns are the chosen ones", has_chosen_columns)
        .await?;
    page.open("/nodes", "Nodes").await?;
    page.wait_until("the columns are still the chosen ones", has_chosen_columns)
        .await
}

/// Live statistics update the table in place, so a row keeps its position and focus.
async fn live_updates_preserve_focus(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/nodes", "Nodes").await?;
    page.wait_until(
        "a row has the focus",
        "const row = document.querySelector('[data-testid=\"node-row\"] .row-link'); row?.focus(); window.kept = row;
         window.before = document.querySelector('.nodes-table tbody').innerText; return !!row && document.activeElement === row",
    )
    .await?;
    page.wait_until(
        "the same row has it among new figures",
        "return document.querySelector('.nodes-table tbody').innerText !== window.before && document.activeElement === window.kept",
    )
    .await
}

/// A search result for an endpoint opens its page.
async fn search_finds_endpoints(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    page.open("/", "Overview").await?;
    page.wait_until_loaded().await?;
    page.paste("search", "documents").await?;
    page.browser
        .run_script("document.querySelector('[data-testid=\"search\"]').dispatchEvent(new KeyboardEvent('keydown', {key: 'Enter', bubbles: true}))")
        .await?;
    page.wait_for_text("search-result", "GET /").await?;
    page.screenshot_and_audit(dir, "search").await?;
    page.click("search-result").await?;
    page.wait_for_text("page-title", "GET /documents/{name}")
        .await?;
    page.wait_for_text("endpoint-backends", "/documents/").await
}

/// Each number on the overview links to its detail page, with the same range, and can take keyboard focus.
async fn overview_numbers_link_to_their_pages(page: &DashboardPage<'_>) -> Result<()> {
    const NUMBERS: [(&str, &str); 8] = [
        ("[data-testid=requests-per-s] a", "/traffic"),
        ("[data-testid=errors-share]", "/traffic?order=errors"),
        (".nodes .context a", "/nodes?state=active"),
        (
            "[aria-labelledby=configuration-title] .leading a",
            "/configuration/2",
        ),
        ("[aria-labelledby=licence-title] .leading a", "/licence"),
        (".status-line .managers", "/managers"),
        (".status-line .nodes", "/nodes"),
        (".status-line .generation", "/configuration"),
    ];
    for (number, path) in NUMBERS {
        let separator = if path.contains('?') { '&' } else { '?' };
        let target = format!("{path}{separator}range=10m");
        page.open("/?range=10m", "Overview").await?;
        page.wait_until_loaded().await?;
        let find = format!("const e = document.querySelector('{number}');");
        page.wait_until(
            &format!("{number} takes the focus"),
            &format!("{find} e?.focus(); return !!e && document.activeElement === e"),
        )
        .await?;
        let location = format!("{find} e.click(); return location.pathname + location.search");
        let location = page.browser.run_script(&location).await?;
        ensure!(
            location == target,
            "{number} opens {location}, not {target}"
        );
    }
    page.open("/traffic?order=errors", "Traffic").await?;
    page.wait_until(
        "endpoints are ordered by errors",
        "return [...document.querySelectorAll('.head-sort')].find(b => b.innerText.trim() === 'Errors')?.getAttribute('aria-pressed') === 'true'",
    )
    .await
}

/// A file that was edited on a node becomes the draft of the next version.
async fn adopt(page: &DashboardPage<'_>, dir: &Path, pool: &NodePool) -> Result<()> {
    let file = pool.stored_version(0)?;
    let mut edited: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    edited["timeout"] = Value::from("9s");
    std::fs::write(&file, serde_json::to_vec(&edited)?)?;
    page.open("/configuration/drift", "Configuration").await?;
    page.wait_until(
        "the drift is shown",
        "return !!document.querySelector('[data-testid=\"adopt\"]')",
    )
    .await?;
    page.screenshot(&dir.join("drift-found-light.png"), (1440, 900), "light")
        .await?;
    viewers_cannot_adopt(page).await?;
    page.open("/configuration/drift", "Configuration").await?;
    page.click("adopt").await?;
    page.wait_until(
        "the draft is the node's file, and the address no longer names the node",
        "return !new URLSearchParams(location.search).has('node') && /\"timeout\": \"9s\"/.test(localStorage.getItem('draft:default'))",
    )
    .await
}

async fn run_all_checks(
    page: &DashboardPage<'_>,
    dir: &Path,
    pool: &NodePool,
    backends: [&str; 2],
) -> Result<()> {
    page.sign_in().await?;
    publish(page, &load::document(backends, "2s"), 1).await?;
    let load_generator = LoadGenerator::start(pool, NODES);
    publish(page, &load::document(backends, "3s"), 2).await?;
    load_generator
        .wait_for_responses(MIN_RESPONSES_FOR_CHARTS)
        .await?;
    traffic_checks::traffic_is_displayed(page).await?;
    let nodes = page.api("/v1/nodes").await?;
    let node = nodes["nodes"][0].clone();
    for (name, path, title) in PAGES {
        page.open(path, title)
            .await
            .with_context(|| path.to_owned())?;
        page.wait_until_loaded().await?;
        page.screenshot_and_audit(dir, name).await?;
    }
    let (id, name) = (
        node["id"].as_str().context("an id")?,
        node["name"].as_str().context("a name")?,
    );
    page.open(&format!("/nodes/{id}"), name).await?;
    page.wait_until_loaded().await?;
    page.screenshot_and_audit(dir, "node-detail").await?;
    traffic_checks::truncated_backend_names_differ(page, &format!("/nodes/{id}"), name).await?;
    traffic_checks::truncated_backend_names_differ(page, "/traffic", "Traffic").await?;
    traffic_checks::bytes_are_displayed(page, dir).await?;
    traffic_checks::the_rate_is_compared_with_yesterday(page).await?;
    traffic_checks::sparklines_follow_the_range(page).await?;
    traffic_checks::rows_open_their_traffic(page).await?;
    apply_steps_and_seat_history_are_displayed(page, id, name).await?;
    the_version_badge_needs_no_version_request(page).await?;
    columns_survive_a_reload(page).await?;
    live_updates_preserve_focus(page).await?;
    search_finds_endpoints(page, dir).await?;
    manager_metrics_are_displayed(page).await?;
    overview_numbers_link_to_their_pages(page).await?;
    traffic_checks::charts_have_tables_and_custom_ranges(page, dir).await?;
    adopt(page, dir, pool).await?;
    load_generator.stop().await?;
    keyboard_shortcuts_work(page).await?;
    roll_back(page).await?;
    page.assert_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_page_opens_and_configurations_are_published_in_a_browser() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let axe = page::load_axe()?;
    let dir = screenshot_dir()?;
    let group = ManagerGroup::start(3).await?;
    let pool = NodePool::start(&group, NODES).await?;
    let ports = ports::reserve_many(2)?;
    let (orders, users) = (
        SampleBackend::start(ports[0]).await?,
        SampleBackend::start(ports[1]).await?,
    );
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let mut page = DashboardPage::new(&browser, &group, 0);
    page.axe = axe;
    let result = run_all_checks(&page, &dir, &pool, [&orders.url(), &users.url()]).await;
    if result.is_err() {
        // A screenshot of the page explains a failure better than the error alone.
        let _ = browser.screenshot(&dir.join("failure.png")).await;
    }
    browser.quit().await;
    result
}
