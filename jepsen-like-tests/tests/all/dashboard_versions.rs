//! Versions in a real browser: somebody else publishes first, drafts are discarded, a file that was changed on its node becomes a version,
//! versions are compared and saved, and what is older than the newest pages of the API is found.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::wait::{Seen, until};
use serde_json::{Value, json};
use std::path::Path;

use crate::group::{Group, LIMIT};
use crate::page;
use crate::page::{Page, pictures};
use crate::pool::Pool;

const VERSIONS: &str = "/v1/fleets/default/versions";
/// The page lists the newest 200 versions and reads 500 records of the trail at first.
const MANY: u64 = 520;
/// What a key may change in the page of a document of 5,000 lines: drawn anew, it would be thousands of things.
const MOST_CHANGES: u64 = 40;

fn document(timeout: &str) -> String {
    let backend = json!([{"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]);
    let endpoints = json!([{"endpoint": "/a", "timeout": timeout, "backend": backend}]);
    json!({"version": 3, "endpoints": endpoints}).to_string()
}

/// Publishes on top of the newest version, as whoever has the token, who asks the API.
async fn publish_as(page: &Page<'_>, token: &str, text: String) -> Result<u64> {
    let newest = page.api(&format!("{VERSIONS}?limit=1")).await?;
    let ask = Ask::get(VERSIONS).with_body("POST", text.into());
    let ask = match newest["versions"][0]["digest"].as_str() {
        Some(digest) => ask.header("if-match", format!("\"{digest}\"")),
        None => ask.header("if-none-match", "*"),
    };
    let ask = ask.header("authorization", format!("Bearer {token}"));
    let answer = ask.send(page.group.http(0), LIMIT).await?.ok()?.json()?;
    answer["number"].as_u64().context("a number")
}

async fn newest(page: &Page<'_>) -> Result<u64> {
    let list = page.api(&format!("{VERSIONS}?limit=1")).await?;
    list["versions"][0]["number"].as_u64().context("a version")
}

/// A draft whose timeout is this one; the check has passed it.
async fn draft(page: &Page<'_>, timeout: &str) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    text_is(page, "version").await?;
    page.paste("editor", &document(timeout)).await?;
    page.click("check").await?;
    page.shows("check-summary", "No problems found").await
}

/// Endpoints of twelve lines each when they are indented; the `wrong` ones have a timeout that is none.
fn long_document(endpoints: usize, wrong: [usize; 2]) -> Result<String> {
    let backend = json!([{"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]);
    let endpoint = |at: usize| {
        // Two kinds of faults: one in several places is one finding.
        let [timeout, kept] = wrong.map(|wrong| if at == wrong { "3x" } else { "3s" });
        json!({"endpoint": format!("/a{at}"), "timeout": timeout, "cache_ttl": kept, "backend": backend})
    };
    let endpoints: Vec<_> = (0..endpoints).map(endpoint).collect();
    let document = json!({"version": 3, "endpoints": endpoints});
    Ok(serde_json::to_string_pretty(&document)?)
}

/// Beside each wrong line, and at its number, there is its mark and no other.
const MARKED: &str = "const field = document.querySelector('[data-testid=\"editor\"]'), from = field.getBoundingClientRect().top;
    const wrong = field.value.split('\\n').flatMap((line, at) => line.includes('\"3x\"') ? [at] : []).join();
    const marks = part => [...document.querySelectorAll(part + ' .error')].map(mark => Math.round((mark.getBoundingClientRect().top - from) / 20)).join();
    if (marks('.editor-text') !== wrong || marks('.editor-gutter') !== wrong) return wrong + ' is marked at ' + marks('.editor-text');";

/// What the check found stands at its lines, for eyes and readers, and goes with them while somebody types.
async fn findings_are_at_their_lines(page: &Page<'_>, dir: &Path) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    text_is(page, "version").await?;
    for (endpoints, wrong) in [(3, [0, 1]), (420, [5, 400])] {
        let text = long_document(endpoints, wrong)?;
        page.paste("editor", &text).await?;
        page.click("check").await?;
        page.shows("check-summary", "2 errors").await?;
        page.holds(
            "both are marked, and the field says that it is wrong",
            &format!("{MARKED} return wrong.length > 2 && field.getAttribute('aria-invalid') === 'true' && /2 errors/.test(document.getElementById(field.getAttribute('aria-describedby')).innerText)"),
        )
        .await?;
        if endpoints == 3 {
            page.picture(dir, "editor-findings").await?;
        }
    }
    let last = "[...document.querySelectorAll('.findings button')].at(-1).click()";
    page.browser.run(last).await?;
    page.holds(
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
    let most = page.browser.run(&keys).await?;
    ensure!(
        most.as_u64()
            .is_some_and(|most| (1..=MOST_CHANGES).contains(&most)),
        "a key changes {most} things in the page"
    );
    let moved = format!("{MARKED} return wrong.length > 2");
    page.holds("the marks went with their lines", &moved)
        .await?;
    page.click("discard").await?;
    page.click("confirm").await
}

async fn text_is(page: &Page<'_>, part: &str) -> Result<()> {
    let part = Value::from(part);
    let find = "document.querySelector('[data-testid=\"editor\"]')?.value ?? ''";
    let script = format!("return ({find}).includes({part})");
    page.holds(&format!("the editor has {part}"), &script).await
}

/// Presses the safe answer of the question that is open.
async fn decline(page: &Page<'_>) -> Result<()> {
    let press = "const b = document.querySelector('dialog[open] .dialog-foot .button'); b?.click(); return !!b";
    page.holds("there is a question", press).await?;
    let gone = "return !document.querySelector('dialog[open]')";
    page.holds("the question is gone", gone).await
}

/// The page says who was first and what it was, and publishes on top of that only when it is told to.
async fn somebody_else_is_first(page: &Page<'_>, dir: &Path, maria: &str) -> Result<()> {
    draft(page, "4s").await?;
    let theirs = publish_as(page, maria, document("7s")).await?;
    for answer in ["back", "keep"] {
        page.click("publish").await?;
        page.click("confirm").await?;
        page.holds(
            "the page says who published what",
            &format!("const t = document.querySelector('dialog[open]')?.innerText ?? ''; return t.includes('maria published v{theirs}') && /timeout.*7s/.test(t) && t.includes('Changes since v{theirs}') && !/If-Match/i.test(t)"),
        )
        .await?;
        if answer == "back" {
            page.picture(dir, "published-meanwhile").await?;
            decline(page).await?;
            ensure!(
                newest(page).await? == theirs,
                "it was published all the same"
            );
        }
    }
    page.click("keep-mine").await?;
    page.shows("toast", &format!("v{} is published", theirs + 1))
        .await?;
    let mine = page.api(&format!("{VERSIONS}/{}", theirs + 1)).await?;
    let below = page.api(&format!("{VERSIONS}/{theirs}")).await?;
    ensure!(
        mine["document"]["endpoints"][0]["timeout"] == "4s" && mine["parent"] == below["digest"],
        "{mine}"
    );
    Ok(())
}

/// Neither "Discard" nor "Start over from it" takes what was written without a question.
async fn drafts_are_not_lost_by_a_click(page: &Page<'_>, maria: &str) -> Result<()> {
    draft(page, "11s").await?;
    page.click("discard").await?;
    decline(page).await?;
    text_is(page, "11s").await?;
    page.click("discard").await?;
    page.click("confirm").await?;
    text_is(page, "4s").await?;
    draft(page, "12s").await?;
    let theirs = publish_as(page, maria, document("8s")).await?;
    page.shows("start-from-it", "Start over from it").await?;
    page.click("start-from-it").await?;
    decline(page).await?;
    text_is(page, "12s").await?;
    page.click("start-from-it").await?;
    page.click("confirm").await?;
    text_is(page, "8s").await?;
    let head = "return document.querySelector('.editor-head').innerText";
    let head = page.browser.run(head).await?;
    ensure!(
        head.as_str()
            .is_some_and(|it| it.contains(&format!("based on v{theirs}"))),
        "{head}"
    );
    Ok(())
}

/// Before a version is published, the page names the endpoints that go with it.
async fn what_goes_is_named_first(page: &Page<'_>) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    text_is(page, "version").await?;
    let other = document("3s").replace("\"/a\"", "\"/other\"");
    page.paste("editor", &other).await?;
    page.click("check").await?;
    page.shows("check-summary", "No problems found").await?;
    page.click("publish").await?;
    page.holds(
        "the question names the endpoint",
        "return /Removes 1 endpoint:\\s*GET \\/a/.test(document.querySelector('dialog[open]')?.innerText ?? '')",
    )
    .await?;
    decline(page).await?;
    page.click("discard").await?;
    page.click("confirm").await
}

/// What somebody wrote into the file of a gateway becomes the next version, by the page alone.
async fn a_changed_file_is_published(page: &Page<'_>, pool: &Pool) -> Result<()> {
    let before = newest(page).await?;
    let file = until("the node has the newest version", LIMIT, || async {
        let node = page.api(&format!("/v1/nodes/{}", pool.id(0))).await?;
        Ok(match node["applied_version"] == before {
            true => Seen::Yes(pool.stored_version(0)?),
            false => Seen::No(node.to_string()),
        })
    })
    .await?;
    let mut changed: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    changed["name"] = Value::from("by hand");
    std::fs::write(&file, serde_json::to_vec(&changed)?)?;
    page.open("/configuration/drift", "Configuration").await?;
    page.click("adopt").await?;
    text_is(page, "by hand").await?;
    page.click("check").await?;
    page.shows("check-summary", "No problems found").await?;
    page.click("publish").await?;
    page.click("confirm").await?;
    page.shows("toast", &format!("v{} is published", before + 1))
        .await?;
    let version = page.api(&format!("{VERSIONS}/{}", before + 1)).await?;
    ensure!(version["document"]["name"] == "by hand", "{version}");
    page.open("/configuration/drift", "Configuration").await?;
    page.is_there("no-drift").await
}

async fn two_are_compared_and_one_is_saved(page: &Page<'_>) -> Result<()> {
    let last = newest(page).await?;
    page.open("/configuration", "Configuration").await?;
    page.click("compare-two").await?;
    page.holds(
        "the first version is chosen",
        "const v = document.querySelector('[data-testid=\"version\"][data-number=\"1\"]'); v?.click(); return !!v",
    )
    .await?;
    page.holds(
        "both are compared",
        &format!("return location.pathname + location.search === '/configuration/{last}?from=1' && document.querySelector('#compare-title').innerText === 'v1 to v{last}' && !!document.querySelector('[data-testid=\"diff\"] .new')"),
    )
    .await?;
    page.open("/configuration/1", "Configuration").await?;
    page.shows("export", "Export v1").await?;
    page.click("export").await?;
    let file = page.browser.saved("default-v1.json", LIMIT).await?;
    let saved: Value = serde_json::from_slice(&std::fs::read(file)?)?;
    let told = page.api(&format!("{VERSIONS}/1")).await?;
    ensure!(saved == told["document"], "{saved} is not {told}");
    Ok(())
}

/// Versions and records far behind what the pages read at first.
async fn what_is_old_is_found(page: &Page<'_>) -> Result<()> {
    let first = newest(page).await?;
    for number in first..first + MANY {
        publish_as(page, &page.group.token, document(&format!("{number}s"))).await?;
    }
    page.open("/configuration/2", "Configuration").await?;
    page.holds(
        "an old version is read by its number",
        "return document.querySelector('#compare-title')?.innerText === 'v1 to v2' && !!document.querySelector('[data-testid=\"version\"][data-number=\"2\"][aria-current]')",
    )
    .await?;
    page.open("/configuration/99999", "Configuration").await?;
    page.shows("absent", "There is no v99999").await?;
    let has = |text: &str| {
        format!(
            "return [...document.querySelectorAll('[data-testid=\"event-row\"]')].some(r => r.innerText.includes('{text}'))"
        )
    };
    page.open("/events?tab=audit&who=maria", "Events and audit")
        .await?;
    page.holds("her first write is found", &has("maria published v2"))
        .await?;
    page.open("/events?tab=audit", "Events and audit").await?;
    for _ in 0..MANY / 100 {
        page.click("load-older").await?;
    }
    page.holds(
        "the trail is read to its beginning",
        &has("maria published v2"),
    )
    .await
}

async fn everything(page: &Page<'_>, dir: &Path, pool: &Pool) -> Result<()> {
    let body = json!({"name": "maria", "role": "operator"});
    let made = page.group.ask(0, Ask::json("POST", "/v1/tokens", &body));
    let made = made.await?.ok()?.json()?;
    let maria = made["token"].as_str().context("a token")?;
    publish_as(page, &page.group.token, document("3s")).await?;
    page.sign_in().await?;
    findings_are_at_their_lines(page, dir).await?;
    somebody_else_is_first(page, dir, maria).await?;
    drafts_are_not_lost_by_a_click(page, maria).await?;
    what_goes_is_named_first(page).await?;
    a_changed_file_is_published(page, pool).await?;
    two_are_compared_and_one_is_saved(page).await?;
    what_is_old_is_found(page).await?;
    page.was_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_of_several_authors_are_kept_apart_in_a_browser() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    let axe = page::axe()?;
    let dir = pictures()?;
    let group = Group::start(1).await?;
    let pool = Pool::start(&group, 1).await?;
    let browser = Browser::start(&programs, group.dir.path()).await?;
    let mut page = Page::new(&browser, &group, 0);
    page.axe = axe;
    let done = everything(&page, &dir, &pool).await;
    if done.is_err() {
        // Whatever the page shows now tells more than the error.
        let _ = browser.screenshot(&dir.join("failure-versions.png")).await;
    }
    browser.quit().await;
    done
}
