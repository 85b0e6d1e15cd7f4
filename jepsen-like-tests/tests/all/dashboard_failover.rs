//! What the open dashboard does when the manager that served it dies, and while nobody leads.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::browser::{Browser, has_certutil};
use jepsen_like_tests::wait::{Seen, until};
use std::time::Duration;

use crate::group::{Group, LIMIT};
use crate::page::{Page, pictures};
use crate::{common, page};

const DOCUMENT: &str = r#"{
  "version": 3,
  "endpoints": [
    { "endpoint": "/a", "backend": [{ "url_pattern": "/b", "host": ["http://127.0.0.1:8000"] }] }
  ]
}"#;

async fn state_is(browser: &Browser, wanted: &str) -> Result<()> {
    let script = "return document.querySelector('[data-testid=\"live\"]')?.dataset.state ?? 'none'";
    until(&format!("the page is {wanted}"), LIMIT, || async {
        let state = browser.run(script).await?;
        Ok(match state == wanted {
            true => Seen::Yes(()),
            false => Seen::No(state.to_string()),
        })
    })
    .await
}

async fn host(browser: &Browser) -> Result<String> {
    let host = browser.run("return location.host").await?;
    Ok(host.as_str().context("a host")?.to_owned())
}

/// Where the page is once it has left `first` by itself.
async fn followed(browser: &Browser, first: &str) -> Result<String> {
    until("the page is at another manager", LIMIT, || async {
        let now = host(browser).await.unwrap_or_default();
        Ok(match now != first && !now.is_empty() {
            true => Seen::Yes(now),
            false => Seen::No(now),
        })
    })
    .await
}

/// The page that is open publishes, and the group that is left has it.
async fn publish(browser: &Browser, group: &Group, at: usize, number: u64) -> Result<()> {
    let page = Page::new(browser, group, at);
    page.open("/configuration/editor", "Configuration").await?;
    page.holds(
        "the editor has a text",
        "return (document.querySelector('[data-testid=\"editor\"]')?.value ?? '').length > 2",
    )
    .await?;
    page.paste("editor", &DOCUMENT.replace("/a", &format!("/a{number}")))
        .await?;
    page.click("check").await?;
    page.paste("publish-message", "After the failover").await?;
    page.click("publish").await?;
    page.click("confirm").await?;
    page.shows("toast", &format!("v{number} is published"))
        .await?;
    let path = "/v1/fleets/default/versions";
    let list = group.ask(at, jepsen_like_tests::http::Ask::get(path));
    let list = list.await?.ok()?.json()?;
    ensure!(list["versions"][0]["number"] == number, "{list}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_open_page_follows_to_another_manager_when_its_own_is_killed() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    let dir = pictures()?;
    let mut group = Group::start(3).await?;
    let at = group.leader().await?;
    let browser = Browser::start(&programs, group.dir.path()).await?;
    let first = {
        let page = Page::new(&browser, &group, at);
        page.sign_in().await?;
        publish(&browser, &group, at, 1).await?;
        page.open("/nodes?state=active", "Nodes").await?;
        browser.run("localStorage.setItem('theme', 'dark')").await?;
        // Whatever stays of this page stays in this window.
        browser.run("window.name = 'the same window'").await?;
        state_is(&browser, "live").await?;
        group.http(at).to_string()
    };
    ensure!(host(&browser).await? == first, "it began elsewhere");
    group.kill(at).await?;
    state_is(&browser, "reconnecting").await?;
    browser
        .screenshot(&dir.join("failover-reconnecting.png"))
        .await?;
    // Nobody reloads anything.
    let second = followed(&browser, &first).await?;
    state_is(&browser, "live").await?;
    let place = browser
        .run("return location.pathname + location.search + location.hash + ' ' + localStorage.getItem('theme')")
        .await?;
    ensure!(
        place == "/nodes?state=active dark",
        "it did not bring its place along: {place}"
    );
    let now_at = (0..3)
        .find(|at| group.http(*at).to_string() == second)
        .context("a manager of the group")?;
    let page = Page::new(&browser, &group, now_at);
    page.shows("page-title", "Nodes").await?;
    page.shows("status-line", &format!("Live from manager-{}", now_at + 1))
        .await?;
    page.snap(&dir.join("failover-followed.png"), (1440, 900), "light")
        .await?;
    publish(&browser, &group, now_at, 2).await?;
    browser.quit().await;
    Ok(())
}

/// Browsers keep cookies by host name: `127.0.0.1` gets none of `localhost`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_stays_signed_in_at_a_manager_with_another_host_name() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    let mut group = Group::start(3).await?;
    let browser = Browser::start(&programs, group.dir.path()).await?;
    let first = format!("localhost:{}", group.http(0).port());
    {
        let mut page = Page::new(&browser, &group, 0);
        page.base = format!("http://{first}");
        page.sign_in().await?;
        state_is(&browser, "live").await?;
    }
    group.kill(0).await?;
    let page = Page::new(&browser, &group, 1);
    page.is_there("elsewhere").await?;
    let shown = "return document.documentElement.outerHTML.includes('ticket=')";
    ensure!(browser.run(shown).await? == false, "the ticket is shown");
    page.click("elsewhere").await?;
    let second = followed(&browser, &first).await?;
    ensure!(second.starts_with("127.0.0.1:"), "{second}");
    state_is(&browser, "live").await?;
    page.shows("page-title", "Nodes").await?;
    let left = "return location.hash + (window.followed ?? '') + JSON.stringify([{...localStorage}, {...sessionStorage}])";
    let left = browser.run(left).await?;
    let left = left.as_str().context("what is left")?;
    ensure!(left.starts_with("[{") && !left.contains("ticket"), "{left}");
    browser.quit().await;
    Ok(())
}

/// With the group's own certificates and nothing but its authority trusted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn over_https_one_signs_in_sees_it_live_and_is_taken_along() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    if !has_certutil() {
        common::skip("certutil is not there (Debian: apt-get install libnss3-tools)");
        return Ok(());
    }
    let mut group = Group::start_secure(3).await?;
    let browser = Browser::start_trusting(&programs, group.dir.path(), &group.ca_file()).await?;
    let first = group.http(0).to_string();
    Page::new(&browser, &group, 0).sign_in().await?;
    state_is(&browser, "live").await?;
    group.kill(0).await?;
    let second = followed(&browser, &first).await?;
    // Still signed in, and its event stream is open.
    state_is(&browser, "live").await?;
    let page = Page::new(&browser, &group, 0);
    page.shows("page-title", "Nodes").await?;
    let at = browser
        .run("return location.protocol + location.host")
        .await?;
    ensure!(at == format!("https:{second}"), "{at}");
    browser.quit().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draft_keeps_the_page_where_it_is_and_the_way_is_shown() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    let mut group = Group::start(3).await?;
    let browser = Browser::start(&programs, group.dir.path()).await?;
    let first = {
        let page = Page::new(&browser, &group, 0);
        page.sign_in().await?;
        page.open("/configuration/editor", "Configuration").await?;
        page.holds(
            "the editor has a text",
            "return (document.querySelector('[data-testid=\"editor\"]')?.value ?? '').length > 2",
        )
        .await?;
        page.paste("editor", DOCUMENT).await?;
        // On every page: another address has a storage of its own.
        page.open("/nodes", "Nodes").await?;
        state_is(&browser, "live").await?;
        host(&browser).await?
    };
    group.kill(0).await?;
    let way = browser.text("elsewhere", LIMIT).await?;
    ensure!(way.contains("Switch to"), "{way}");
    let alert = "return document.querySelector('.status-line [role=alert]')?.innerText ?? ''";
    let alert = browser.run(alert).await?.to_string();
    ensure!(alert.contains("No response from"), "{alert}");
    ensure!(host(&browser).await? == first, "the draft was left behind");
    let draft = "return localStorage.getItem('draft:default')";
    let draft = browser.run(draft).await?;
    ensure!(draft == DOCUMENT, "{draft}");
    {
        let page = Page::new(&browser, &group, 0);
        page.click("elsewhere").await?;
        page.holds(
            "it is asked before the draft stays behind",
            "const d = document.querySelector('dialog[open]'); const asks = (d?.innerText ?? '').includes('Switch without your draft?'); if (asks) d.querySelector('.dialog-foot .button').click(); return asks",
        )
        .await?;
    }
    group.restart(0)?;
    state_is(&browser, "live").await?;
    let way = browser
        .run("return document.querySelector('[data-testid=\"elsewhere\"]') === null")
        .await?;
    ensure!(way == true, "the way is still shown");
    browser.quit().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_the_page_says_so_and_recovers_by_itself() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    let dir = pictures()?;
    let mut group = Group::start(3).await?;
    let browser = Browser::start(&programs, group.dir.path()).await?;
    // A former leader knows more of the others than one that never led, and must say the same.
    let stays = group.leader().await?;
    let others = [(stays + 1) % 3, (stays + 2) % 3];
    Page::new(&browser, &group, stays).sign_in().await?;
    Page::new(&browser, &group, stays)
        .open("/", "Overview")
        .await?;
    state_is(&browser, "live").await?;
    for other in others {
        group.kill(other).await?;
    }
    {
        let page = Page::new(&browser, &group, stays);
        page.shows("status-line", "No leader").await?;
        page.holds(
            "the first sentence says it",
            "return /leader/i.test(document.querySelector('[data-testid=\"verdict\"]')?.innerText ?? '')",
        )
        .await?;
        for (size, width, height) in page::SIZES {
            let file = dir.join(format!("no-leader{size}-light.png"));
            page.snap(&file, (width, height), "light").await?;
        }
        page.snap(&dir.join("no-leader-dark.png"), (1440, 900), "dark")
            .await?;
        page.snap(&dir.join("no-leader-light.png"), (1440, 900), "light")
            .await?;
        page.open("/managers", "Managers").await?;
        page.holds(
            "who does not answer is named, and why",
            "return document.querySelectorAll('[data-role=\"unreachable\"] [data-testid=\"said\"]').length === 2",
        )
        .await?;
        page.open("/tokens", "Tokens").await?;
        page.holds(
            "nothing can be changed, and why is said",
            "const b = document.querySelector('[data-testid=\"create-token\"]'); return !!b && (b.disabled || b.getAttribute('aria-disabled') === 'true') && /leader/i.test((b.title || '') + (b.parentElement.innerText || ''))",
        )
        .await?;
        page.open("/", "Overview").await?;
    }
    group.restart(others[0])?;
    let page = Page::new(&browser, &group, stays);
    page.shows("status-line", "Leader manager").await?;
    page.holds(
        "the red band is gone",
        "return !document.querySelector('.status-line.no-leader')",
    )
    .await?;
    page.open("/tokens", "Tokens").await?;
    page.click("create-token").await?;
    browser.quit().await;
    tokio::time::timeout(Duration::from_secs(30), group.kill(stays)).await?
}
