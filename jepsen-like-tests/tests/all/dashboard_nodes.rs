//! Tests the dashboard with more than a thousand nodes, which really register and then stay silent.

use crate::operator::install_license;
use anyhow::{Context, Result, ensure};
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::options::sibling_bin_dir;
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::process::Command;

use crate::group::{ManagerGroup, TIMEOUT};
use crate::page;
use crate::page::{DashboardPage, screenshot_dir};

/// Enough nodes to need more than one page of the API's node list.
const NODES: usize = 1_100;
/// The table must be virtualised: forty rows make a few thousand DOM elements, while all rows would make sixty thousand.
const MAX_RENDERED_ROWS: i64 = 120;
/// Budgets for the initial page load with an empty cache. The byte budget allows 1,000,000 bytes for the dashboard and about a
/// kilobyte per node.
const MAX_REQUESTS: u64 = 30;
const MAX_BYTES: u64 = 1_000_000 + 1_100 * NODES as u64;

async fn run(command: &mut Command, timeout: Duration) -> Result<String> {
    let output = tokio::time::timeout(timeout, command.kill_on_drop(true).output())
        .await
        .with_context(|| format!("{command:?} goes on"))?
        .with_context(|| format!("{command:?} does not run; `cargo xtask build` makes it"))?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Registers the simulated nodes and returns their number. It may exceed `NODES`, because a registration that timed out is
/// retried and can create a duplicate.
async fn register_nodes(group: &ManagerGroup) -> Result<usize> {
    let bin_dir = sibling_bin_dir()?;
    install_license(group, 2 * NODES)?;
    let body = json!({ "fleet": "default", "ttl_s": 3_600, "max_uses": 2 * NODES });
    let created = group.post(0, "/v1/join-tokens", &body).await?;
    let file = group.dir.path().join("join-token");
    std::fs::write(&file, created["token"].as_str().context("a token")?)?;
    let leader = group.leader().await?;
    let mut fill = Command::new(bin_dir.join("krakend-bench"));
    fill.args(["fill", "--nodes", &NODES.to_string(), "--leader"])
        .arg(group.managers[leader].node_address.to_string())
        .arg("--join-token-file")
        .arg(&file);
    let started = Instant::now();
    run(&mut fill, 10 * TIMEOUT).await?;
    println!("{NODES} nodes registered in {:.1?}", started.elapsed());
    let (mut count, mut cursor) = (0, String::new());
    loop {
        let path = format!("/v1/nodes?limit=1000{cursor}");
        let page = group.get(leader, path).await?;
        count += page["nodes"].as_array().context("nodes")?.len();
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    ensure!(count >= NODES, "only {count} nodes are there");
    Ok(count)
}

/// Returns the number of rows in the DOM and the table's total `aria-rowcount`.
const ROW_COUNTS_SCRIPT: &str = "return [document.querySelectorAll('[data-testid=\"node-row\"]').length, Number(document.querySelector('[data-testid=\"nodes-table\"]').getAttribute('aria-rowcount'))]";
/// Scrolls the table from top to bottom, one screen at a time. Returns the number of steps and the slowest, median and total time
/// in milliseconds.
const SCROLL_SCRIPT: &str = "const box = document.querySelector('.table-scroll'); const times = []; box.scrollTop = 0;
    const frame = () => new Promise(done => requestAnimationFrame(done));
    await frame(); let last = performance.now(); const began = last;
    while (box.scrollTop + box.clientHeight < box.scrollHeight - 2) {
        const before = box.scrollTop; box.scrollTop += box.clientHeight; if (box.scrollTop === before) break;
        await frame(); await frame(); const now = performance.now(); times.push(now - last); last = now;
    }
    times.sort((a, b) => b - a);
    return {screens: times.length, slowest: times[0], median: times[times.length >> 1], all: performance.now() - began}";

async fn check_node_table(page: &DashboardPage<'_>, count: usize) -> Result<()> {
    page.sign_in().await?;
    page.wait_until(
        "all nodes of both pages are in the table",
        &format!("const r = (() => {{ {ROW_COUNTS_SCRIPT} }})(); return r[1] === {count}"),
    )
    .await?;
    let row_counts = page.browser.run_script(ROW_COUNTS_SCRIPT).await?;
    let rendered = row_counts[0].as_i64().context("a number")?;
    ensure!(
        (20..=MAX_RENDERED_ROWS).contains(&rendered),
        "{rendered} rows are in the page"
    );
    let times = page
        .browser
        .run_script(&format!("return (async () => {{ {SCROLL_SCRIPT} }})()"))
        .await?;
    println!("scrolling: {times}");
    let screens = times["screens"].as_u64().context("screens")?;
    ensure!(screens > 20, "it did not scroll: {times}");
    let last = page
        .browser
        .run_script("const all = [...document.querySelectorAll('[data-testid=\"node-row\"]')]; return all.length && all.every(r => r.getBoundingClientRect().height > 0)")
        .await?;
    ensure!(last == true, "there are no rows at the end");
    // A node from the API's second page can be searched, sorted and opened like any other.
    let first_page = page.api("/v1/nodes?limit=1000").await?;
    let cursor = first_page["next_cursor"].as_str().context("a cursor")?;
    let second_page = page.api(&format!("/v1/nodes?cursor={cursor}")).await?;
    let second_page = &second_page["nodes"][0];
    let (id, name) = (
        second_page["id"].as_str().context("an id")?,
        second_page["name"].as_str().context("a name")?,
    );
    page.paste("search", name).await?;
    page.wait_until(
        "the search leaves nothing else",
        &format!(
            "const all = [...document.querySelectorAll('[data-testid=\"node-row\"]')]; return all.length >= 1 && all.every(r => r.dataset.name === '{name}')"
        ),
    )
    .await?;
    page.paste("search", "").await?;
    page.click("sort-host").await?;
    page.wait_until(
        "the order is by host",
        "const all = [...document.querySelectorAll('[data-testid=\"node-row\"]')].map(r => r.dataset.name); return all.length > 5 && all[0] === 'sim-0000' && all.includes('sim-0005') && all.every((n, at) => at === 0 || all[at - 1] <= n)",
    )
    .await?;
    // The event stream carries only the first thousand nodes. Its updates must not remove the others.
    page.wait_until(
        "the count is still whole after the next figures",
        &format!(
            "return new Promise(done => setTimeout(() => done(Number(document.querySelector('[data-testid=\"nodes-table\"]').getAttribute('aria-rowcount')) === {count}), 5000))"
        ),
    )
    .await?;
    page.open(&format!("/nodes/{id}"), name).await
}

/// Measures a page load from navigation to the first data, with a warm and an empty cache. Requests and bytes are asserted;
/// timings are only printed.
async fn check_initial_load(page: &DashboardPage<'_>) -> Result<()> {
    const LOAD_METRICS_SCRIPT: &str = "const n = performance.getEntriesByType('navigation')[0]; const p = performance.getEntriesByName('first-contentful-paint')[0];
        // A slow machine polls more often before the view is whole, so each address counts once.
        const loaded = performance.getEntriesByType('resource').filter((r, at, all) => all.findIndex(it => it.name === r.name) === at);
        return {dom_ms: Math.round(n.domContentLoadedEventEnd), load_ms: Math.round(n.loadEventEnd), first_paint_ms: p ? Math.round(p.startTime) : null, figures_ms: Math.round(window.krakend_seen ?? performance.now()), requests: loaded.length, bytes: loaded.reduce((s, r) => s + r.transferSize, 0)}";
    for (cache, clear) in [("warm", false), ("empty", true)] {
        if clear {
            page.browser.clear_cache().await?;
        }
        page.browser
            .open(&format!("{}/nodes", page.base_url))
            .await?;
        page.browser
            .run_script(&format!(
                "return new Promise(done => {{ const look = () => {{ const t = document.querySelector('[data-testid=\"nodes-table\"]'); if (t && Number(t.getAttribute('aria-rowcount')) >= {NODES}) {{ window.krakend_seen = performance.now(); done(true); }} else requestAnimationFrame(look); }}; look(); }})"
            ))
            .await?;
        let view = page.browser.run_script(LOAD_METRICS_SCRIPT).await?;
        println!("first view, {cache} cache: {view}");
        let at_most = |key: &str, at_most: u64| view[key].as_u64().is_some_and(|it| it <= at_most);
        ensure!(
            at_most("requests", MAX_REQUESTS) && at_most("bytes", MAX_BYTES),
            "the first view loads more than it should: {view}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_than_a_thousand_nodes_stay_fluid() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let dir = screenshot_dir()?;
    let group = ManagerGroup::start(3).await?;
    let count = register_nodes(&group).await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let page = DashboardPage::new(&browser, &group, 0);
    let result = async {
        check_node_table(&page, count).await?;
        check_initial_load(&page).await?;
        for (path, name) in [
            ("/nodes", "nodes"),
            ("/", "overview"),
            ("/traffic", "traffic"),
        ] {
            browser.open(&format!("{}{path}", page.base_url)).await?;
            page.wait_until_loaded().await?;
            for scheme in ["light", "dark"] {
                let file = dir.join(format!("many-{name}-wide-{scheme}.png"));
                page.screenshot(&file, (2560, 1200), scheme).await?;
            }
            page.screenshot(
                &dir.join(format!("many-{name}-phone-light.png")),
                (390, 844),
                "light",
            )
            .await?;
        }
        anyhow::Ok(())
    }
    .await;
    if result.is_err() {
        let _ = browser.screenshot(&dir.join("failure-many.png")).await;
    }
    browser.quit().await;
    result
}
