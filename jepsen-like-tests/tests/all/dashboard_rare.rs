//! Tests rarely seen dashboard states: sign-in and its failure, confirmation dialogs, a duplicate node id, and a moved node.
//! Screenshots are saved in `target/tmp/dashboard`.

use anyhow::Result;
use jepsen_like_tests::browser::Browser;
use std::net::Ipv4Addr;
use std::path::Path;

use crate::group::{ManagerGroup, TIMEOUT};
use crate::page;
use crate::page::{DashboardPage, screenshot_dir};
use crate::pool::NodePool;

/// The test id of each button that opens a confirmation dialog, and the text that the dialog must contain.
const CONFIRMATIONS: [(&str, &str); 3] = [
    ("node-drain", "No new traffic"),
    ("node-restart", "No requests are lost"),
    ("node-remove", "Its seat is free immediately"),
];

async fn sign_in(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    page.browser.emulate_screen(1440, 900, "light").await?;
    page.browser.open(&page.base_url).await?;
    page.wait_until(
        "the manager answers and has a leader, as the login page says",
        "return / is up\\s*ready/.test(document.querySelector('.login-foot')?.innerText ?? '')",
    )
    .await?;
    page.screenshot_and_audit(dir, "login").await?;
    page.browser.type_into("login-token", "kcm_wrong").await?;
    page.browser.click("login-submit").await?;
    page.wait_until(
        "the wrong token is told",
        "return /Unknown or revoked/.test(document.querySelector('#token-wrong')?.innerText ?? '')",
    )
    .await?;
    page.screenshot_and_audit(dir, "login-wrong").await?;
    page.sign_in().await
}

/// Each action opens a confirmation dialog first, and the dialog can be cancelled.
async fn check_confirmations(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    for (button, expected) in CONFIRMATIONS {
        page.click(button).await?;
        page.wait_until(
            &format!("{button} asks"),
            &format!(
                "return (document.querySelector('dialog[open]')?.innerText ?? '').includes('{expected}')"
            ),
        )
        .await?;
        page.screenshot_and_audit(dir, &format!("question-{button}"))
            .await?;
        page.browser
            .run_script("document.querySelector('dialog[open] .dialog-foot .button').click()")
            .await?;
        page.wait_until(
            "the question is gone",
            "return !document.querySelector('dialog[open]')",
        )
        .await?;
    }
    Ok(())
}

async fn run_all_checks(page: &DashboardPage<'_>, dir: &Path, pool: &mut NodePool) -> Result<()> {
    sign_in(page, dir).await?;
    let path = |pool: &NodePool, index: usize| format!("/nodes/{}", pool.id(index));
    page.open(&path(pool, 0), "node-1").await?;
    page.wait_until_loaded().await?;
    page.wait_until(
        "gossip has measured the way to it",
        "return /incarnation \\d+, RTT (< )?\\d+ ms/.test(document.querySelector('.facts').innerText)",
    )
    .await?;
    check_confirmations(page, dir).await?;
    pool.clone_data(0, 2)?;
    pool.restart(2).await?;
    page.wait_for_text("notice", "Two machines use this id")
        .await?;
    page.screenshot_and_audit(dir, "node-twice").await?;
    pool.terminate(1).await?;
    let before = pool.public(1).to_string();
    pool.move_to(1, Ipv4Addr::new(127, 0, 0, 2))?;
    pool.restart(1).await?;
    page.open(&path(pool, 1), "node-2").await?;
    page.wait_until(
        "it says where the node was",
        &format!(
            "return document.querySelector('.facts').innerText.includes('moved here from {before}')"
        ),
    )
    .await?;
    page.wait_until_loaded().await?;
    page.screenshot_and_audit(dir, "node-moved").await?;
    page.open("/events?kind=node", "Events and audit").await?;
    page.wait_until(
        "the move is an event of the node",
        &format!(
            "return [...document.querySelectorAll('[data-testid=\"event-row\"]')].some(r => r.innerText.includes('moved') && r.innerText.includes('{before}'))"
        ),
    )
    .await?;
    page.open("/events?tab=audit", "Events and audit").await?;
    page.wait_until(
        "sign-ins are told in a sentence",
        "return [...document.querySelectorAll('[data-testid=\"event-row\"]')].some(r => r.innerText.includes('admin signed in'))",
    )
    .await?;
    page.screenshot_and_audit(dir, "events-rare").await?;
    page.assert_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rare_states_are_displayed_in_a_browser() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let axe = page::load_axe()?;
    let dir = screenshot_dir()?;
    let group = ManagerGroup::start(1).await?;
    let localhost = |_| Ipv4Addr::LOCALHOST;
    let mut pool = NodePool::start_on(&group, 3, localhost, |_| String::new(), 2).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let mut page = DashboardPage::new(&browser, &group, 0);
    page.axe = axe;
    let result = run_all_checks(&page, &dir, &mut pool).await;
    if result.is_err() {
        // A screenshot of the page explains a failure better than the error alone.
        let _ = browser.screenshot(&dir.join("failure-rare.png")).await;
    }
    browser.quit().await;
    result
}
