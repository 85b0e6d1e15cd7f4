//! Tests an open dashboard when the manager that served it dies, and while the group has no leader.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::browser::{Browser, has_certutil};
use jepsen_like_tests::wait::{PollResult, until};
use std::time::Duration;

use crate::group::{ManagerGroup, TIMEOUT};
use crate::page::{DashboardPage, screenshot_dir};
use crate::{common, page};

const DOCUMENT: &str = r#"{
  "version": 3,
  "endpoints": [
    { "endpoint": "/a", "backend": [{ "url_pattern": "/b", "host": ["http://127.0.0.1:8000"] }] }
  ]
}"#;

/// Holds back the page's probes of other managers. Each function in `heldProbes` completes one.
const HOLD_PROBES: &str = "const send = window.fetch; window.heldProbes = [];
    window.fetch = request => request.url?.endsWith('/livez')
        ? new Promise(resolve => heldProbes.push(() => resolve(new Response())))
        : send(request)";

async fn wait_for_connection_state(browser: &Browser, expected: &str) -> Result<()> {
    let script = "return document.querySelector('[data-testid=\"live\"]')?.dataset.state ?? 'none'";
    until(&format!("the page is {expected}"), TIMEOUT, || async {
        let state = browser.run_script(script).await?;
        Ok(PollResult::ready_if(state == expected, &state))
    })
    .await
}

async fn host(browser: &Browser) -> Result<String> {
    let host = browser.run_script("return location.host").await?;
    Ok(host.as_str().context("a host")?.to_owned())
}

/// Waits until the page has navigated away from the host `first` by itself, and returns the new host.
async fn wait_for_failover(browser: &Browser, first: &str) -> Result<String> {
    until("the page is at another manager", TIMEOUT, || async {
        let current = host(browser).await.unwrap_or_default();
        Ok(if current != first && !current.is_empty() {
            PollResult::Ready(current)
        } else {
            PollResult::Pending(current)
        })
    })
    .await
}

/// Publishes a version through the dashboard, and checks that the group has stored it.
async fn publish(browser: &Browser, group: &ManagerGroup, index: usize, number: u64) -> Result<()> {
    let page = DashboardPage::new(browser, group, index);
    page.open("/configuration/editor", "Configuration").await?;
    page.paste_draft(&DOCUMENT.replace("/a", &format!("/a{number}")))
        .await?;
    page.click("check").await?;
    page.paste("publish-message", "After the failover").await?;
    page.click("publish").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", &format!("v{number} is published"))
        .await?;
    let path = "/v1/fleets/default/versions";
    let list = group.request(index, jepsen_like_tests::http::HttpRequest::get(path));
    let list = list.await?.ok()?.json()?;
    ensure!(list["versions"][0]["number"] == number, "{list}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_open_page_follows_to_another_manager_when_its_own_is_killed() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let dir = screenshot_dir()?;
    let mut group = ManagerGroup::start(3).await?;
    let index = group.leader().await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let first = {
        let page = DashboardPage::new(&browser, &group, index);
        page.sign_in().await?;
        publish(&browser, &group, index, 1).await?;
        page.open("/nodes?state=active", "Nodes").await?;
        browser
            .run_script("localStorage.setItem('theme', 'dark')")
            .await?;
        // Mark the window. Its name is the page state that survives navigation.
        browser
            .run_script("window.name = 'the same window'")
            .await?;
        wait_for_connection_state(&browser, "live").await?;
        group.http(index).to_string()
    };
    ensure!(host(&browser).await? == first, "it began elsewhere");
    group.kill(index).await?;
    wait_for_connection_state(&browser, "reconnecting").await?;
    browser
        .screenshot(&dir.join("failover-reconnecting.png"))
        .await?;
    // The page must fail over without a manual reload.
    let second = wait_for_failover(&browser, &first).await?;
    wait_for_connection_state(&browser, "live").await?;
    let location = browser
        .run_script("return location.pathname + location.search + location.hash + ' ' + localStorage.getItem('theme')")
        .await?;
    ensure!(
        location == "/nodes?state=active dark",
        "it did not bring its place along: {location}"
    );
    let new_index = (0..3)
        .find(|index| group.http(*index).to_string() == second)
        .context("a manager of the group")?;
    let page = DashboardPage::new(&browser, &group, new_index);
    page.wait_for_text("page-title", "Nodes").await?;
    page.wait_for_text(
        "status-line",
        &format!("Live from manager-{}", new_index + 1),
    )
    .await?;
    page.screenshot(&dir.join("failover-followed.png"), (1440, 900), "light")
        .await?;
    publish(&browser, &group, new_index, 2).await?;
    browser.quit().await;
    Ok(())
}

/// Browsers scope cookies by host name, so `127.0.0.1` does not receive the session cookie of `localhost`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_stays_signed_in_at_a_manager_with_another_host_name() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let mut group = ManagerGroup::start(3).await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let first = format!("localhost:{}", group.http(0).port());
    {
        let mut page = DashboardPage::new(&browser, &group, 0);
        page.base_url = format!("http://{first}");
        page.sign_in().await?;
        wait_for_connection_state(&browser, "live").await?;
    }
    group.kill(0).await?;
    let page = DashboardPage::new(&browser, &group, 1);
    page.wait_for_element("elsewhere").await?;
    let contains_ticket = "return document.documentElement.outerHTML.includes('ticket=')";
    ensure!(
        browser.run_script(contains_ticket).await? == false,
        "the ticket is shown"
    );
    page.click("elsewhere").await?;
    let second = wait_for_failover(&browser, &first).await?;
    ensure!(second.starts_with("127.0.0.1:"), "{second}");
    wait_for_connection_state(&browser, "live").await?;
    page.wait_for_text("page-title", "Nodes").await?;
    let leftovers = "return location.hash + (window.followed ?? '') + JSON.stringify([{...localStorage}, {...sessionStorage}])";
    let leftovers = browser.run_script(leftovers).await?;
    let leftovers = leftovers.as_str().context("what is left")?;
    ensure!(
        leftovers.starts_with("[{") && !leftovers.contains("ticket"),
        "{leftovers}"
    );
    browser.quit().await;
    Ok(())
}

/// The managers use their generated certificates, and the browser trusts only the group's CA.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sign_in_live_updates_and_failover_work_over_https() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    if !has_certutil() {
        common::skip("certutil is not there (Debian: apt-get install libnss3-tools)");
        return Ok(());
    }
    let mut group = ManagerGroup::start_https(3).await?;
    let browser = Browser::start_trusting(&binaries, group.dir.path(), &group.ca_file()).await?;
    let first = group.http(0).to_string();
    DashboardPage::new(&browser, &group, 0).sign_in().await?;
    wait_for_connection_state(&browser, "live").await?;
    group.kill(0).await?;
    let second = wait_for_failover(&browser, &first).await?;
    // The user is still signed in, and the event stream is open.
    wait_for_connection_state(&browser, "live").await?;
    let page = DashboardPage::new(&browser, &group, 0);
    page.wait_for_text("page-title", "Nodes").await?;
    let origin = browser
        .run_script("return location.protocol + location.host")
        .await?;
    ensure!(origin == format!("https:{second}"), "{origin}");
    browser.quit().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draft_moves_to_another_manager_with_one_click() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let mut group = ManagerGroup::start(3).await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let first = {
        let page = DashboardPage::new(&browser, &group, 0);
        page.sign_in().await?;
        page.open("/configuration/editor", "Configuration").await?;
        page.paste_draft(DOCUMENT).await?;
        // A draft blocks failover on every page, not only in the editor, because another origin has its own local storage.
        page.open("/nodes", "Nodes").await?;
        wait_for_connection_state(&browser, "live").await?;
        host(&browser).await?
    };
    group.kill(0).await?;
    let switch_link = browser.text("elsewhere", TIMEOUT).await?;
    ensure!(switch_link.contains("Switch to"), "{switch_link}");
    let alert = "return document.querySelector('.status-line [role=alert]')?.innerText ?? ''";
    let alert = browser.run_script(alert).await?.to_string();
    ensure!(alert.contains("No response from"), "{alert}");
    ensure!(host(&browser).await? == first, "the draft was left behind");
    let draft = "return localStorage.getItem('draft:default')";
    let draft = browser.run_script(draft).await?;
    ensure!(draft == DOCUMENT, "{draft}");
    {
        let page = DashboardPage::new(&browser, &group, 0);
        browser.run_script(HOLD_PROBES).await?;
        page.wait_until("a probe is in flight", "return heldProbes.length > 0")
            .await?;
        page.click("elsewhere").await?;
        page.wait_for_text("toast", "Your draft has moved").await?;
        let is_gone = "return !JSON.stringify(localStorage).includes('draft:')";
        page.wait_until("the old address has no copy", is_gone)
            .await?;
        // A probe that began before the move must not take the old tab to a manager that lacks the draft.
        let complete_probes = "heldProbes.splice(0).forEach(complete => complete())";
        browser.run_script(complete_probes).await?;
        let has_settled = "return window.heldProbes?.length !== 0";
        page.wait_until("the page probes again or has left", has_settled)
            .await?;
        ensure!(host(&browser).await? == first, "the old tab has left");
        browser.switch_to_tab(1).await?;
        ensure!(host(&browser).await? != first);
        page.click("nav-c").await?;
        page.wait_until("the editor is opened", "const tab = document.querySelector('.head-tabs [href^=\"/configuration/editor\"]'); tab?.click(); return !!tab").await?;
        page.wait_for_editor_text(r#""url_pattern": "/b""#).await?;
        browser.switch_to_tab(0).await?;
    }
    group.restart(0)?;
    wait_for_connection_state(&browser, "live").await?;
    let switch_link = browser
        .run_script("return document.querySelector('[data-testid=\"elsewhere\"]') === null")
        .await?;
    ensure!(switch_link == true, "the way is still shown");
    browser.quit().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_the_page_says_so_and_recovers_by_itself() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let dir = screenshot_dir()?;
    let mut group = ManagerGroup::start(3).await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    // Let the leader survive. It knows more about the other managers than a follower does, but must show the same status.
    let survivor = group.leader().await?;
    let others = [(survivor + 1) % 3, (survivor + 2) % 3];
    DashboardPage::new(&browser, &group, survivor)
        .sign_in()
        .await?;
    DashboardPage::new(&browser, &group, survivor)
        .open("/", "Overview")
        .await?;
    wait_for_connection_state(&browser, "live").await?;
    for other in others {
        group.kill(other).await?;
    }
    {
        let page = DashboardPage::new(&browser, &group, survivor);
        page.wait_for_text("status-line", "No leader").await?;
        page.wait_until(
            "the first sentence says it",
            "return /leader/i.test(document.querySelector('[data-testid=\"verdict\"]')?.innerText ?? '')",
        )
        .await?;
        for (size, width, height) in page::VIEWPORTS {
            let file = dir.join(format!("no-leader{size}-light.png"));
            page.screenshot(&file, (width, height), "light").await?;
        }
        page.screenshot(&dir.join("no-leader-dark.png"), (1440, 900), "dark")
            .await?;
        page.screenshot(&dir.join("no-leader-light.png"), (1440, 900), "light")
            .await?;
        page.open("/managers", "Managers").await?;
        page.wait_until(
            "who does not answer is named, and why",
            "return document.querySelectorAll('[data-role=\"unreachable\"] [data-testid=\"said\"]').length === 2",
        )
        .await?;
        page.open("/tokens", "Tokens").await?;
        page.wait_until(
            "nothing can be changed, and why is said",
            "const b = document.querySelector('[data-testid=\"create-token\"]'); return !!b && (b.disabled || b.getAttribute('aria-disabled') === 'true') && /leader/i.test((b.title || '') + (b.parentElement.innerText || ''))",
        )
        .await?;
        page.open("/", "Overview").await?;
    }
    group.restart(others[0])?;
    let page = DashboardPage::new(&browser, &group, survivor);
    page.wait_for_text("status-line", "Leader manager").await?;
    page.wait_until(
        "the red band is gone",
        "return !document.querySelector('.status-line.no-leader')",
    )
    .await?;
    page.open("/tokens", "Tokens").await?;
    page.click("create-token").await?;
    browser.quit().await;
    tokio::time::timeout(Duration::from_secs(30), group.kill(survivor)).await?
}
