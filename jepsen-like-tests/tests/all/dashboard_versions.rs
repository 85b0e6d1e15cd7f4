//! Tests versions in a real browser: publication conflicts, discarding drafts, adopting a file edited on a node, comparing and
//! exporting versions, and finding entries beyond the API's first page.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
use std::path::Path;

use crate::group::{ManagerGroup, TIMEOUT};
use crate::page;
use crate::page::{DashboardPage, screenshot_dir};
use crate::pool::NodePool;

const VERSIONS: &str = "/v1/fleets/default/versions";
/// More than the dashboard initially loads, which is the newest 200 versions and 500 audit records.
const EXTRA_VERSIONS: u64 = 520;
/// The most DOM mutations that a keystroke may cause in a document of 5,000 lines. A full re-render would cause thousands.
const MAX_MUTATIONS_PER_KEYSTROKE: u64 = 40;

fn document(timeout: &str) -> String {
    let backend = json!([{"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]);
    let endpoints = json!([{"endpoint": "/a", "timeout": timeout, "backend": backend}]);
    json!({"version": 3, "endpoints": endpoints}).to_string()
}

/// Publishes on top of the newest version through the API, authenticated with `token`.
pub async fn publish_as(page: &DashboardPage<'_>, token: &str, text: String) -> Result<u64> {
    publish_with_query(page, token, text, "").await
}

pub async fn publish_with_query(
    page: &DashboardPage<'_>,
    token: &str,
    text: String,
    query: &str,
) -> Result<u64> {
    let newest = page.api(&format!("{VERSIONS}?limit=1")).await?;
    let request = HttpRequest::get(format!("{VERSIONS}{query}")).with_body("POST", text.into());
    let request = match newest["versions"][0]["digest"].as_str() {
        Some(digest) => request.header("if-match", format!("\"{digest}\"")),
        None => request.header("if-none-match", "*"),
    };
    let request = request.header("authorization", format!("Bearer {token}"));
    let response = request
        .send(page.group.http(0), TIMEOUT)
        .await?
        .ok()?
        .json()?;
    response["number"].as_u64().context("a number")
}

async fn newest_version(page: &DashboardPage<'_>) -> Result<u64> {
    let list = page.api(&format!("{VERSIONS}?limit=1")).await?;
    list["versions"][0]["number"].as_u64().context("a version")
}

/// Enters a draft with this timeout and waits until it passes the check.
async fn enter_draft(page: &DashboardPage<'_>, timeout: &str) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    page.wait_for_editor_text("version").await?;
    page.paste_draft(&document(timeout)).await?;
    page.click("check").await?;
    page.wait_for_text("check-summary", "No problems found")
        .await
}

/// A document whose endpoints take twelve lines each when pretty-printed. The endpoints at the `invalid` indices have an invalid
/// duration.
fn long_document(endpoints: usize, invalid: [usize; 2]) -> Result<String> {
    let backend = json!([{"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]);
    let endpoint = |index: usize| {
        // Use two different fields, because the same error in several places is merged into one finding.
        let [timeout, cache_ttl] =
            invalid.map(|invalid| if index == invalid { "3x" } else { "3s" });
        json!({"endpoint": format!("/a{index}"), "timeout": timeout, "cache_ttl": cache_ttl, "backend": backend})
    };
    let endpoints: Vec<_> = (0..endpoints).map(endpoint).collect();
    let document = json!({"version": 3, "endpoints": endpoints});
    Ok(serde_json::to_string_pretty(&document)?)
}

/// Checks that exactly the invalid lines are marked, both in the text and in the line number gutter.
const CHECK_MARKERS_SCRIPT: &str = "const field = document.querySelector('[data-testid=\"editor\"]'), from = field.getBoundingClientRect().top;
    const wrong = field.value.split('\\n').flatMap((line, at) => line.includes('\"3x\"') ? [at] : []).join();
    const marks = part => [...document.querySelectorAll(part + ' .error')].map(mark => Math.round((mark.getBoundingClientRect().top - from) / 20)).join();
    if (marks('.editor-text') !== wrong || marks('.editor-gutter') !== wrong) return wrong + ' is marked at ' + marks('.editor-text');";

/// Without CodeMirror, a text area shows the findings at their lines, also for screen readers, and moves them while the user types.
async fn findings_are_at_their_lines(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    let no_editor = "Object.defineProperty(window, 'loadTextEditor', {value: () => import('/assets/editor.js')})";
    let key = page.browser.add_init_script(no_editor).await?;
    page.open("/configuration/editor", "Configuration").await?;
    page.browser.remove_init_script(key).await?;
    page.wait_for_editor_text("version").await?;
    for (endpoints, invalid) in [(3, [0, 1]), (420, [5, 400])] {
        let text = long_document(endpoints, invalid)?;
        page.paste_draft(&text).await?;
        page.click("check").await?;
        page.wait_for_text("check-summary", "2 errors").await?;
        page.wait_until(
            "both are marked, and the field says that it is wrong",
            &format!("{CHECK_MARKERS_SCRIPT} return wrong.length > 2 && field.getAttribute('aria-invalid') === 'true' && /2 errors/.test(document.getElementById(field.getAttribute('aria-describedby')).innerText)"),
        )
        .await?;
        if endpoints == 3 {
            page.screenshot_and_audit(dir, "text-area-findings").await?;
        }
    }
    let last = "[...document.querySelectorAll('.findings button')].at(-1).click()";
    page.browser.run_script(last).await?;
    page.wait_until(
        "the caret is at the last one, which is in sight, and readers hear what is wrong",
        "const field = document.activeElement, mark = [...document.querySelectorAll('.editor-text .error')].at(-1).getBoundingClientRect(), box = document.querySelector('.editor-scroll').getBoundingClientRect();
         return field.value?.slice(field.selectionStart).startsWith('\"3x\"') && mark.top >= box.top && mark.bottom <= box.bottom && /^Error: .*3x/.test(document.querySelector('[data-testid=\"line-finding\"]').innerText)",
    )
    .await?;
    let keys = "const field = document.querySelector('[data-testid=\"editor\"]'); field.setSelectionRange(2, 2); const counts = [];
         for (const key of 'klmnopqr\\n\\n') {
             let count = 0; const observer = new MutationObserver(all => count += all.length);
             observer.observe(document.querySelector('.editor-page'), {subtree: true, childList: true, characterData: true, attributes: true});
             field.setRangeText(key, field.selectionStart, field.selectionEnd, 'end'); field.dispatchEvent(new Event('input', {bubbles: true}));
             await new Promise(done => requestAnimationFrame(() => setTimeout(done))); observer.disconnect(); counts.push(count);
         }
         return Math.max(...counts)";
    let keys = format!("return (async () => {{ {keys} }})()");
    let mutations = page.browser.run_script(&keys).await?;
    ensure!(
        mutations
            .as_u64()
            .is_some_and(|mutations| (1..=MAX_MUTATIONS_PER_KEYSTROKE).contains(&mutations)),
        "a key changes {mutations} things in the page"
    );
    let moved = format!("{CHECK_MARKERS_SCRIPT} return wrong.length > 2");
    page.wait_until("the marks went with their lines", &moved)
        .await?;
    page.click("discard").await?;
    page.click("confirm").await
}

/// Clicks the cancel button of the open dialog.
async fn cancel_dialog(page: &DashboardPage<'_>) -> Result<()> {
    let press = "const b = document.querySelector('dialog[open] .dialog-foot .button'); b?.click(); return !!b";
    page.wait_until("there is a question", press).await?;
    let gone = "return !document.querySelector('dialog[open]')";
    page.wait_until("the question is gone", gone).await
}

/// After a concurrent publication, the page shows its author and changes, and publishes on top of it only after confirmation.
async fn a_publication_conflict_is_reported(
    page: &DashboardPage<'_>,
    dir: &Path,
    maria: &str,
) -> Result<()> {
    enter_draft(page, "4s").await?;
    let theirs = publish_as(page, maria, document("7s")).await?;
    for choice in ["back", "keep"] {
        page.click("publish").await?;
        page.click("confirm").await?;
        page.wait_until(
            "the page says who published what",
            &format!("const t = document.querySelector('dialog[open]')?.innerText ?? ''; return t.includes('maria published v{theirs}') && /timeout.*7s/.test(t) && t.includes('Changes since v{theirs}') && !/If-Match/i.test(t)"),
        )
        .await?;
        if choice == "back" {
            page.screenshot_and_audit(dir, "published-meanwhile")
                .await?;
            cancel_dialog(page).await?;
            ensure!(
                newest_version(page).await? == theirs,
                "it was published all the same"
            );
        }
    }
    page.click("keep-mine").await?;
    page.wait_for_match("dialog[open]", "Publish v.*timeout 7s to 4s")
        .await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", &format!("v{} is published", theirs + 1))
        .await?;
    let mine = page.api(&format!("{VERSIONS}/{}", theirs + 1)).await?;
    let parent = page.api(&format!("{VERSIONS}/{theirs}")).await?;
    ensure!(
        mine["document"]["endpoints"][0]["timeout"] == "4s" && mine["parent"] == parent["digest"],
        "{mine}"
    );
    Ok(())
}

/// Neither "Discard" nor "Start over from it" deletes a draft without confirmation.
async fn drafts_are_not_lost_by_a_click(page: &DashboardPage<'_>, maria: &str) -> Result<()> {
    enter_draft(page, "11s").await?;
    page.click("discard").await?;
    cancel_dialog(page).await?;
    page.wait_for_editor_text("11s").await?;
    page.click("discard").await?;
    page.click("confirm").await?;
    page.wait_for_editor_text("4s").await?;
    enter_draft(page, "12s").await?;
    let theirs = publish_as(page, maria, document("8s")).await?;
    page.wait_for_text("start-from-it", "Start over from it")
        .await?;
    page.click("start-from-it").await?;
    cancel_dialog(page).await?;
    page.wait_for_editor_text("12s").await?;
    page.click("start-from-it").await?;
    page.click("confirm").await?;
    page.wait_for_editor_text("8s").await?;
    let head = "return document.querySelector('.editor-head').innerText";
    let head = page.browser.run_script(head).await?;
    ensure!(
        head.as_str()
            .is_some_and(|it| it.contains(&format!("based on v{theirs}"))),
        "{head}"
    );
    Ok(())
}

/// Before a version is published, the page lists the endpoints that it removes.
async fn removed_endpoints_are_listed_first(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    page.wait_for_editor_text("version").await?;
    let other = document("3s").replace("\"/a\"", "\"/other\"");
    page.paste_draft(&other).await?;
    page.click("check").await?;
    page.wait_for_text("check-summary", "No problems found")
        .await?;
    page.click("publish").await?;
    page.wait_until(
        "the question names the endpoint",
        "return /Removes 1 endpoint:\\s*GET \\/a/.test(document.querySelector('dialog[open]')?.innerText ?? '')",
    )
    .await?;
    cancel_dialog(page).await?;
    page.click("discard").await?;
    page.click("confirm").await
}

/// A manual edit of a gateway's file becomes the next version, using only the dashboard.
async fn a_changed_file_is_published(page: &DashboardPage<'_>, pool: &NodePool) -> Result<()> {
    let before = newest_version(page).await?;
    let file = until("the node has the newest version", TIMEOUT, || async {
        let node = page.api(&format!("/v1/nodes/{}", pool.id(0))).await?;
        Ok(if node["applied_version"] == before {
            PollResult::Ready(pool.stored_version(0)?)
        } else {
            PollResult::Pending(node.to_string())
        })
    })
    .await?;
    let mut changed: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    changed["name"] = Value::from("by hand");
    std::fs::write(&file, serde_json::to_vec(&changed)?)?;
    page.open("/configuration/drift", "Configuration").await?;
    page.click("adopt").await?;
    page.wait_for_editor_text("by hand").await?;
    page.click("check").await?;
    page.wait_for_text("check-summary", "No problems found")
        .await?;
    page.click("publish").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", &format!("v{} is published", before + 1))
        .await?;
    let version = page.api(&format!("{VERSIONS}/{}", before + 1)).await?;
    ensure!(version["document"]["name"] == "by hand", "{version}");
    page.open("/configuration/drift", "Configuration").await?;
    page.wait_for_element("no-drift").await
}

async fn versions_are_compared_and_exported(page: &DashboardPage<'_>) -> Result<()> {
    let last = newest_version(page).await?;
    page.open("/configuration", "Configuration").await?;
    page.click("compare-two").await?;
    page.wait_until(
        "the first version is chosen",
        "const v = document.querySelector('[data-testid=\"version\"][data-number=\"1\"]'); v?.click(); return !!v",
    )
    .await?;
    page.wait_until(
        "both are compared",
        &format!("return location.pathname + location.search === '/configuration/{last}?from=1' && document.querySelector('#compare-title').innerText === 'v1 to v{last}' && !!document.querySelector('[data-testid=\"diff\"] .new')"),
    )
    .await?;
    page.open("/configuration/1", "Configuration").await?;
    page.wait_for_text("export", "Export v1").await?;
    page.click("export").await?;
    let file = page
        .browser
        .wait_for_download("default-v1.json", TIMEOUT)
        .await?;
    let saved: Value = serde_json::from_slice(&std::fs::read(file)?)?;
    let version = page.api(&format!("{VERSIONS}/1")).await?;
    ensure!(saved == version["document"], "{saved} is not {version}");
    Ok(())
}

/// Versions and audit records far older than the initially loaded ones can be reached.
async fn old_versions_and_records_are_found(page: &DashboardPage<'_>) -> Result<()> {
    let first = newest_version(page).await?;
    for number in first..first + EXTRA_VERSIONS {
        publish_as(page, &page.group.token, document(&format!("{number}s"))).await?;
    }
    page.open("/configuration/2", "Configuration").await?;
    page.wait_until(
        "an old version is read by its number",
        "return document.querySelector('#compare-title')?.innerText === 'v1 to v2' && !!document.querySelector('[data-testid=\"version\"][data-number=\"2\"][aria-current]')",
    )
    .await?;
    page.open("/configuration/99999", "Configuration").await?;
    page.wait_for_text("absent", "There is no v99999").await?;
    let has_row = |text: &str| {
        format!(
            "return [...document.querySelectorAll('[data-testid=\"event-row\"]')].some(r => r.innerText.includes('{text}'))"
        )
    };
    page.open("/events?tab=audit&who=maria", "Events and audit")
        .await?;
    page.wait_until("her first write is found", &has_row("maria published v2"))
        .await?;
    page.open("/events?tab=audit", "Events and audit").await?;
    // The number of pages varies, because the trail also has the dashboard's own reads of versions.
    let load_older = "document.querySelector('[data-testid=\"load-older\"]')?.click();";
    page.wait_until(
        "the trail is read to its beginning",
        &format!("{load_older} {}", has_row("maria published v2")),
    )
    .await
}

async fn run_all_checks(page: &DashboardPage<'_>, dir: &Path, pool: &NodePool) -> Result<()> {
    let body = json!({"name": "maria", "role": "operator"});
    let created = page.group.post(0, "/v1/tokens", &body).await?;
    let maria = created["token"].as_str().context("a token")?;
    publish_as(page, &page.group.token, document("3s")).await?;
    page.sign_in().await?;
    findings_are_at_their_lines(page, dir).await?;
    a_publication_conflict_is_reported(page, dir, maria).await?;
    drafts_are_not_lost_by_a_click(page, maria).await?;
    removed_endpoints_are_listed_first(page).await?;
    a_changed_file_is_published(page, pool).await?;
    versions_are_compared_and_exported(page).await?;
    old_versions_and_records_are_found(page).await?;
    page.assert_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_of_several_authors_are_kept_apart_in_a_browser() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let axe = page::load_axe()?;
    let dir = screenshot_dir()?;
    let group = ManagerGroup::start(1).await?;
    let pool = NodePool::start(&group, 1).await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let mut page = DashboardPage::new(&browser, &group, 0);
    page.axe = axe;
    let result = run_all_checks(&page, &dir, &pool).await;
    if result.is_err() {
        // A screenshot of the page explains a failure better than the error alone.
        let _ = browser.screenshot(&dir.join("failure-versions.png")).await;
    }
    browser.quit().await;
    result
}
