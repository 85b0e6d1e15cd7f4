//! What the dashboard shows seldom: the sign-in and its refusal, the questions before an action, an id that two machines use, and a
//! node that moved. Pictures stay in `target/tmp/dashboard`.

use anyhow::Result;
use jepsen_like_tests::browser::Browser;
use std::net::Ipv4Addr;
use std::path::Path;

use crate::group::{Group, LIMIT};
use crate::page;
use crate::page::{Page, pictures};
use crate::pool::Pool;

/// Test id of a button that asks, and what the question must say.
const QUESTIONS: [(&str, &str); 3] = [
    ("node-drain", "No new traffic"),
    ("node-restart", "No requests are lost"),
    ("node-remove", "Its seat is free immediately"),
];

async fn sign_in(page: &Page<'_>, dir: &Path) -> Result<()> {
    page.browser.look_like(1440, 900, "light").await?;
    page.browser.open(&page.base).await?;
    page.holds(
        "the manager answers and has a leader, as the login page says",
        "return / is up\\s*ready/.test(document.querySelector('.login-foot')?.innerText ?? '')",
    )
    .await?;
    page.picture(dir, "login").await?;
    page.browser.type_into("login-token", "kcm_wrong").await?;
    page.browser.click("login-submit").await?;
    page.holds(
        "the wrong token is told",
        "return /Unknown or revoked/.test(document.querySelector('#token-wrong')?.innerText ?? '')",
    )
    .await?;
    page.picture(dir, "login-wrong").await?;
    page.sign_in().await
}

/// Each asks before it does something, and Esc does nothing.
async fn questions(page: &Page<'_>, dir: &Path) -> Result<()> {
    for (button, says) in QUESTIONS {
        page.click(button).await?;
        page.holds(
            &format!("{button} asks"),
            &format!(
                "return (document.querySelector('dialog[open]')?.innerText ?? '').includes('{says}')"
            ),
        )
        .await?;
        page.picture(dir, &format!("question-{button}")).await?;
        page.browser
            .run("document.querySelector('dialog[open] .dialog-foot .button').click()")
            .await?;
        page.holds(
            "the question is gone",
            "return !document.querySelector('dialog[open]')",
        )
        .await?;
    }
    Ok(())
}

async fn rare(page: &Page<'_>, dir: &Path, pool: &mut Pool) -> Result<()> {
    sign_in(page, dir).await?;
    let path = |pool: &Pool, at: usize| format!("/nodes/{}", pool.id(at));
    page.open(&path(pool, 0), "node-1").await?;
    page.is_loaded().await?;
    page.holds(
        "gossip has measured the way to it",
        "return /incarnation \\d+, RTT (< )?\\d+ ms/.test(document.querySelector('.facts').innerText)",
    )
    .await?;
    questions(page, dir).await?;
    pool.clone_data(0, 2)?;
    pool.restart(2).await?;
    page.shows("notice", "Two machines use this id").await?;
    page.picture(dir, "node-twice").await?;
    pool.terminate(1).await?;
    let before = pool.public(1).to_string();
    pool.move_to(1, Ipv4Addr::new(127, 0, 0, 2))?;
    pool.restart(1).await?;
    page.open(&path(pool, 1), "node-2").await?;
    page.holds(
        "it says where the node was",
        &format!(
            "return document.querySelector('.facts').innerText.includes('moved here from {before}')"
        ),
    )
    .await?;
    page.is_loaded().await?;
    page.picture(dir, "node-moved").await?;
    page.open("/events?kind=node", "Events and audit").await?;
    page.holds(
        "the move is an event of the node",
        &format!(
            "return [...document.querySelectorAll('[data-testid=\"event-row\"]')].some(r => r.innerText.includes('moved') && r.innerText.includes('{before}'))"
        ),
    )
    .await?;
    page.open("/events?tab=audit", "Events and audit").await?;
    page.holds(
        "sign-ins are told in a sentence",
        "return [...document.querySelectorAll('[data-testid=\"event-row\"]')].some(r => r.innerText.includes('admin signed in'))",
    )
    .await?;
    page.picture(dir, "events-rare").await?;
    page.was_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_seldom_seen_is_told_in_a_browser() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    let axe = page::axe()?;
    let dir = pictures()?;
    let group = Group::start(1).await?;
    let same = |_| Ipv4Addr::LOCALHOST;
    let mut pool = Pool::start_on(&group, 3, same, |_| String::new(), 2).await?;
    pool.all_joined(LIMIT).await?;
    let browser = Browser::start(&programs, group.dir.path()).await?;
    let mut page = Page::new(&browser, &group, 0);
    page.axe = axe;
    let done = rare(&page, &dir, &mut pool).await;
    if done.is_err() {
        // Whatever the page shows now tells more than the error.
        let _ = browser.screenshot(&dir.join("failure-rare.png")).await;
    }
    browser.quit().await;
    done
}
