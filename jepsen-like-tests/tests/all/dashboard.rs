//! Every page of the dashboard in a real browser, against three managers and two nodes: each is opened by its address, and versions
//! are published, adopted and rolled back. Pictures of all pages in both themes stay in `target/tmp/dashboard`. What else can be done
//! is in `dashboard_actions.rs`.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::Backend;
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::ports;
use serde_json::{Value, json};
use std::path::Path;

use crate::demand::{Demand, TILL_SEEN};
use crate::group::Group;
use crate::page::{Page, pictures};
use crate::pool::Pool;
use crate::{demand, page, traffic};

const NODES: usize = 2;
/// Address, and the title that the page must show.
const PAGES: [(&str, &str, &str); 10] = [
    ("overview", "/", "Overview"),
    ("nodes", "/nodes", "Nodes"),
    ("traffic", "/traffic", "Traffic"),
    ("configuration", "/configuration", "Configuration"),
    ("editor", "/configuration/editor", "Configuration"),
    ("drift", "/configuration/drift", "Configuration"),
    ("managers", "/managers", "Managers"),
    ("licence", "/licence", "Licence"),
    ("events", "/events", "Events and audit"),
    ("tokens", "/tokens", "Tokens"),
];

async fn newest(page: &Page<'_>) -> Result<Value> {
    let list = page.api("/v1/fleets/default/versions").await?;
    Ok(list["versions"][0].clone())
}

async fn publish(page: &Page<'_>, text: &str, number: u64) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    // The draft has been read once it knows its parent.
    page.holds(
        "the editor has a text",
        "return (document.querySelector('[data-testid=\"editor\"]')?.value ?? '').length > 2",
    )
    .await?;
    page.paste(
        "editor",
        "{\n  \"version\": 3,\n  \"timeout\": \"2x\",\n  \"endpoints\": []\n}",
    )
    .await?;
    page.click("check").await?;
    page.shows("findings", ":").await?;
    let blocked = page
        .browser
        .run("return document.querySelector('[data-testid=\"publish\"]').getAttribute('aria-disabled')")
        .await?;
    ensure!(blocked == "true", "a text with errors can be published");
    page.paste("editor", text).await?;
    page.click("check").await?;
    page.paste("publish-message", &format!("Version {number}"))
        .await?;
    page.click("publish").await?;
    page.click("confirm").await?;
    page.shows("toast", &format!("v{number} is published"))
        .await?;
    page.holds(
        "every node has applied it, as the page says",
        &format!(
            "const p = document.querySelector('[data-testid=\"progress\"]'); return !!p && p.dataset.version === '{number}' && p.dataset.applied === '{NODES}' && p.dataset.total === '{NODES}'"
        ),
    )
    .await?;
    let newest = newest(page).await?;
    ensure!(
        newest["number"] == number && newest["message"] == format!("Version {number}"),
        "{newest}"
    );
    Ok(())
}

async fn roll_back(page: &Page<'_>) -> Result<()> {
    let first = page.api("/v1/fleets/default/versions/1").await?;
    page.open("/configuration/1", "Configuration").await?;
    page.click("roll-back").await?;
    page.click("confirm").await?;
    page.shows("toast", "Rolled back to v1").await?;
    let newest = newest(page).await?;
    ensure!(
        newest["number"] == 3 && newest["digest"] == first["digest"],
        "version 3 is not the content of version 1: {newest}"
    );
    Ok(())
}

/// The figures of the managers, which take some seconds to be told by all.
async fn managers_are_measured(page: &Page<'_>) -> Result<()> {
    page.open("/managers", "Managers").await?;
    page.shows("commit-p99", " ms, p99").await?;
    page.holds(
        "each manager has a lag, the time of its fsyncs, and was heard",
        "const rows = [...document.querySelectorAll('[data-testid=\"manager\"]')].map(r => [...r.cells].slice(4, 7).map(c => c.innerText.trim()));
         return rows.length === 3 && rows.every(([lag, fsync, heard]) => / m?s$/.test(lag) && / ms$/.test(fsync) && /^itself$| ago$/.test(heard))",
    )
    .await?;
    page.holds(
        "commits and entries behind the leader have lines, and gossip has its round trip",
        "const lines = [...document.querySelectorAll('.chart')].map(c => [...c.querySelectorAll('path.line')].filter(l => l.getAttribute('d')).length);
         return lines.join() === '1,2' && /p50 [0-9.]+ ms, p99 [0-9.]+ ms/.test(document.querySelector('#sheet').innerText)",
    )
    .await
}

async fn keys(page: &Page<'_>) -> Result<()> {
    page.open("/", "Overview").await?;
    let press = |key: &str| {
        format!(
            "document.body.dispatchEvent(new KeyboardEvent('keydown', {{key: '{key}', bubbles: true}})); return location.pathname"
        )
    };
    page.browser.run(&press("g")).await?;
    page.browser.run(&press("m")).await?;
    page.shows("page-title", "Managers").await?;
    ensure!(
        page.browser.run("return location.pathname").await? == "/managers",
        "the address stayed"
    );
    page.browser.run("history.back()").await?;
    page.shows("page-title", "Overview").await?;
    page.browser.run(&press("?")).await?;
    page.holds(
        "the list of keys is open",
        "return !!document.querySelector('dialog[open] .keys')",
    )
    .await
}

/// A node's page has the steps of its version and what it sends; the licence's page has the seats of the past.
async fn steps_and_seats_are_seen(page: &Page<'_>, id: &str, name: &str) -> Result<()> {
    page.open(&format!("/nodes/{id}"), name).await?;
    page.holds(
        "the steps of the version are done",
        "const steps = [...document.querySelectorAll('[data-testid=\"apply-step\"]')].map(s => s.innerText); return steps.length >= 3 && steps[0].startsWith('Received') && steps.some(s => s.startsWith('Serving'))",
    )
    .await?;
    page.shows("node-sent", "/s").await?;
    page.shows("node-failed", "failed").await?;
    page.open("/licence", "Licence").await?;
    page.holds(
        "the seats of the past are drawn",
        "return document.querySelector('[data-testid=\"seats-over-time\"] path.line.s-seats')?.getAttribute('d').length > 10",
    )
    .await
}

/// Whoever may only look is told so before the node is asked for its file, also where a link leads past the button.
async fn viewers_may_look_only(page: &Page<'_>) -> Result<()> {
    let body = json!({"name": "looks", "role": "viewer"});
    let made = page.group.ask(0, Ask::json("POST", "/v1/tokens", &body));
    let made = made.await?.ok()?.json()?;
    let node = page.api("/v1/nodes").await?["nodes"][0]["id"].clone();
    page.sign_out().await?;
    page.sign_in_with(made["token"].as_str().context("a token")?)
        .await?;
    page.open("/configuration/drift", "Configuration").await?;
    page.holds(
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
    page.shows("toast", "This needs the operator role").await?;
    page.sign_out().await?;
    page.sign_in().await
}

/// The version stands in the side also while it cannot be read itself.
async fn the_badge_tells_the_version_at_once(page: &Page<'_>) -> Result<()> {
    let lose = "const real = window.fetch; window.fetch = (...a) => /versions/.test(a[0].url ?? a[0]) ? Promise.reject(new TypeError('lost')) : real(...a)";
    let key = page.browser.before_pages(lose).await?;
    page.open("/", "Overview").await?;
    let badge = "return document.querySelector('[data-testid=\"nav-c\"] .badge')?.innerText.trim() === 'v2'";
    page.holds("the badge tells the version", badge).await?;
    page.browser.not_before_pages(key).await
}

/// What the reader chose stays when the page is loaded anew.
async fn columns_are_kept(page: &Page<'_>) -> Result<()> {
    let shown = "return !!document.querySelector('[data-testid=\"sort-address\"]') && !document.querySelector('[data-testid=\"sort-cpu\"]')";
    page.open("/nodes", "Nodes").await?;
    page.click("columns").await?;
    page.click("column-address").await?;
    page.click("column-cpu").await?;
    page.click("columns-done").await?;
    page.holds("the columns are the chosen ones", shown).await?;
    page.open("/nodes", "Nodes").await?;
    page.holds("the columns are still the chosen ones", shown)
        .await
}

/// New figures are written over the old ones: a row keeps its place and its focus.
async fn figures_disturb_no_reader(page: &Page<'_>) -> Result<()> {
    page.open("/nodes", "Nodes").await?;
    page.holds(
        "a row has the focus",
        "const row = document.querySelector('[data-testid=\"node-row\"] .row-link'); row?.focus(); window.kept = row;
         window.before = document.querySelector('.nodes-table tbody').innerText; return !!row && document.activeElement === row",
    )
    .await?;
    page.holds(
        "the same row has it among new figures",
        "return document.querySelector('.nodes-table tbody').innerText !== window.before && document.activeElement === window.kept",
    )
    .await
}

/// A word that names no node leads to the endpoint that has it.
async fn endpoints_are_found(page: &Page<'_>) -> Result<()> {
    page.open("/", "Overview").await?;
    page.is_loaded().await?;
    page.paste("search", "documents").await?;
    page.browser
        .run("document.querySelector('[data-testid=\"search\"]').dispatchEvent(new KeyboardEvent('keydown', {key: 'Enter', bubbles: true}))")
        .await?;
    page.shows("page-title", "Traffic").await?;
    page.holds(
        "its traffic is shown, and of the backends its own",
        "const rows = id => [...document.querySelectorAll(`[data-testid=\"${id}\"]`)].map(r => r.innerText);
         return rows('endpoint').length === 1 && rows('endpoint')[0].includes('/documents/') && rows('backend').length === 1 && rows('backend')[0].includes('/documents/')",
    )
    .await
}

/// What each number of the overview opens, reached by the keyboard as well.
async fn numbers_open_where_they_come_from(page: &Page<'_>) -> Result<()> {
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
    for (number, opens) in NUMBERS {
        page.open("/", "Overview").await?;
        page.is_loaded().await?;
        let find = format!("const e = document.querySelector('{number}');");
        page.holds(
            &format!("{number} takes the focus"),
            &format!("{find} e?.focus(); return !!e && document.activeElement === e"),
        )
        .await?;
        let there = format!("{find} e.click(); return location.pathname + location.search");
        let there = page.browser.run(&there).await?;
        ensure!(there == opens, "{number} opens {there}, not {opens}");
    }
    page.open("/traffic?order=errors", "Traffic").await?;
    page.holds(
        "endpoints are ordered by errors",
        "return [...document.querySelectorAll('.head-sort')].find(b => b.innerText.trim() === 'Errors')?.getAttribute('aria-pressed') === 'true'",
    )
    .await
}

/// A file that somebody edited becomes the draft of the next version.
async fn adopt(page: &Page<'_>, dir: &Path, pool: &Pool) -> Result<()> {
    let file = pool.stored_version(0)?;
    let mut edited: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    edited["timeout"] = Value::from("9s");
    std::fs::write(&file, serde_json::to_vec(&edited)?)?;
    page.open("/configuration/drift", "Configuration").await?;
    page.holds(
        "the drift is shown",
        "return !!document.querySelector('[data-testid=\"adopt\"]')",
    )
    .await?;
    page.snap(&dir.join("drift-found-light.png"), (1440, 900), "light")
        .await?;
    viewers_may_look_only(page).await?;
    page.open("/configuration/drift", "Configuration").await?;
    page.click("adopt").await?;
    page.holds(
        "the editor has the node's file, and its address is plain again",
        "return location.search === '' && /\"timeout\": \"9s\"/.test(document.querySelector('[data-testid=\"editor\"]')?.value ?? '')",
    )
    .await
}

async fn everything(page: &Page<'_>, dir: &Path, pool: &Pool, backends: [&str; 2]) -> Result<()> {
    page.sign_in().await?;
    publish(page, &demand::document(backends, "2s"), 1).await?;
    let demand = Demand::start(pool, NODES);
    publish(page, &demand::document(backends, "3s"), 2).await?;
    demand.has_run(TILL_SEEN).await?;
    traffic::traffic_is_seen(page).await?;
    let nodes = page.api("/v1/nodes").await?;
    let node = nodes["nodes"][0].clone();
    for (name, path, title) in PAGES {
        page.open(path, title)
            .await
            .with_context(|| path.to_owned())?;
        page.is_loaded().await?;
        page.picture(dir, name).await?;
    }
    let (id, name) = (
        node["id"].as_str().context("an id")?,
        node["name"].as_str().context("a name")?,
    );
    page.open(&format!("/nodes/{id}"), name).await?;
    page.is_loaded().await?;
    page.picture(dir, "node-detail").await?;
    traffic::backends_are_told_apart(page, &format!("/nodes/{id}"), name).await?;
    traffic::backends_are_told_apart(page, "/traffic", "Traffic").await?;
    traffic::bytes_are_seen(page, dir).await?;
    traffic::this_moment_is_compared_with_yesterday(page).await?;
    traffic::lines_of_nodes_have_the_range(page).await?;
    traffic::rows_open_their_traffic(page).await?;
    steps_and_seats_are_seen(page, id, name).await?;
    the_badge_tells_the_version_at_once(page).await?;
    columns_are_kept(page).await?;
    figures_disturb_no_reader(page).await?;
    endpoints_are_found(page).await?;
    managers_are_measured(page).await?;
    numbers_open_where_they_come_from(page).await?;
    traffic::charts_as_tables_and_between_times(page, dir).await?;
    adopt(page, dir, pool).await?;
    demand.end().await?;
    keys(page).await?;
    roll_back(page).await?;
    page.was_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_page_opens_and_configurations_are_published_in_a_browser() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    let axe = page::axe()?;
    let dir = pictures()?;
    let group = Group::start(3).await?;
    let pool = Pool::start(&group, NODES).await?;
    let ports = ports::reserve_many(2)?;
    let (orders, users) = (
        Backend::start(ports[0]).await?,
        Backend::start(ports[1]).await?,
    );
    let browser = Browser::start(&programs, group.dir.path()).await?;
    let mut page = Page::new(&browser, &group, 0);
    page.axe = axe;
    let done = everything(&page, &dir, &pool, [&orders.url(), &users.url()]).await;
    if done.is_err() {
        // Whatever the page shows now tells more than the error.
        let _ = browser.screenshot(&dir.join("failure.png")).await;
    }
    browser.quit().await;
    done
}
