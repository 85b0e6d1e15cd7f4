//! What the dashboard changes, carried out in a real browser against three managers and two nodes. What came of it is asked of the API
//! or seen from outside: never the page's own word. Configurations are in `dashboard.rs`.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::managers::{Manager, PORTS_EACH, write_private};
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports;
use jepsen_like_tests::wait::{Seen, until};
use serde_json::Value;
use std::net::Ipv4Addr;
use std::path::Path;

use crate::group::{Group, LIMIT};
use crate::operator::says;
use crate::page;
use crate::page::{Page, pictures};
use crate::pool::Pool;

/// Two run from the start, one joins by the page's token.
const NODES: usize = 3;

/// What the API says of `path`, once that is `good`.
async fn told(page: &Page<'_>, path: &str, good: impl Fn(&Value) -> bool) -> Result<Value> {
    until(&format!("{path} tells it"), LIMIT, || async {
        let told = page.api(path).await?;
        Ok(match good(&told) {
            true => Seen::Yes(told),
            false => Seen::No(told.to_string()),
        })
    })
    .await
}

/// The one in a list of the API that has this value.
fn one<'a>(told: &'a Value, list: &str, key: &str, value: &str) -> Option<&'a Value> {
    told[list].as_array()?.iter().find(|it| it[key] == value)
}

/// Agrees to the question that is open, which may want a name to be typed, and waits for the page's answer.
async fn agree(page: &Page<'_>, typed: Option<&str>, answer: &str) -> Result<()> {
    if let Some(name) = typed {
        page.is_there("confirm-name").await?;
        let early = "return document.querySelector('[data-testid=\"confirm\"]').disabled";
        ensure!(
            page.browser.run(early).await? == true,
            "{name} need not be typed"
        );
        page.browser.type_into("confirm-name", name).await?;
    }
    page.click("confirm").await?;
    page.shows("toast", answer).await
}

async fn health_is(pool: &Pool, at: usize, wanted: u16) -> Result<()> {
    until(&format!("its health is {wanted}"), LIMIT, || async {
        let answer = Ask::get("/__health").send(pool.public(at), LIMIT).await?;
        Ok(match answer.status.as_u16() {
            found if found == wanted => Seen::Yes(()),
            found => Seen::No(found.to_string()),
        })
    })
    .await
}

async fn drain_and_restart(page: &Page<'_>, pool: &Pool) -> Result<()> {
    let id = pool.id(0);
    let path = format!("/v1/nodes/{id}");
    page.open(&format!("/nodes/{id}"), "node-1").await?;
    page.click("node-drain").await?;
    agree(page, None, "node-1 is draining").await?;
    told(page, &path, |node| node["draining_since"].is_string()).await?;
    health_is(pool, 0, 503).await?;
    page.shows("node-drain", "Undrain").await?;
    page.click("node-drain").await?;
    page.shows("toast", "takes traffic again").await?;
    told(page, &path, |node| node["draining_since"].is_null()).await?;
    health_is(pool, 0, 200).await?;
    page.click("node-restart").await?;
    agree(page, None, "is restarting its gateway").await?;
    told(page, "/v1/events?history=true&limit=100", |told| {
        one(told, "events", "kind", "gateway_restarted").is_some_and(|it| it["subject_id"] == id)
    })
    .await?;
    health_is(pool, 0, 200).await
}

/// A node joins by the token that the page makes, which is then shown as used up, and revoked.
async fn add_a_node(page: &Page<'_>, dir: &Path, pool: &mut Pool) -> Result<()> {
    page.open("/nodes", "Nodes").await?;
    page.click("add-node").await?;
    page.click("create-join-token").await?;
    let token = page.browser.text("join-token", LIMIT).await?;
    pool.join_by(NODES - 1, &token).await?;
    told(page, "/v1/nodes", |told| {
        one(told, "nodes", "name", "node-3").is_some_and(|it| it["state"] == "active")
    })
    .await?;
    let used = |told: &Value| {
        let tokens = told["join_tokens"].as_array()?;
        let used = tokens.iter().find(|it| it["uses_left"] == 0)?;
        Some(used["id"].as_str()?.to_owned())
    };
    let list = told(page, "/v1/join-tokens", |told| used(told).is_some()).await?;
    let id = used(&list).context("a token that is used up")?;
    page.open("/tokens", "Tokens").await?;
    page.holds(
        "the join token is listed as used",
        &format!("return /1 of 1/.test(document.querySelector('[data-testid=\"join-row\"][data-id=\"{id}\"]')?.innerText ?? '')"),
    )
    .await?;
    page.picture(dir, "tokens-join").await?;
    press_in(page, &format!("join-row\"][data-id=\"{id}"), "revoke-join").await?;
    agree(page, None, "revoked").await?;
    let list = page.api("/v1/join-tokens").await?;
    ensure!(!list.to_string().contains(&id), "{list}");
    Ok(())
}

/// Presses a button of one row.
async fn press_in(page: &Page<'_>, row: &str, button: &str) -> Result<()> {
    let find =
        format!("document.querySelector('[data-testid=\"{row}\"] [data-testid=\"{button}\"]')");
    let can = format!("const e = {find}; return e?.getAttribute('aria-disabled') === 'false'");
    page.holds(&format!("{button} can be used"), &can).await?;
    let press = format!("{find}.click()");
    page.browser.run(&press).await.map(drop)
}

async fn remove_a_node(page: &Page<'_>, pool: &Pool) -> Result<()> {
    let id = pool.id(1);
    page.open(&format!("/nodes/{id}"), "node-2").await?;
    page.click("node-remove").await?;
    agree(page, Some("node-2"), "removed").await?;
    told(page, "/v1/events?history=true&limit=100", |told| {
        one(told, "events", "kind", "node_removed").is_some_and(|it| it["subject_id"] == id)
    })
    .await
    .map(drop)
}

/// With all that a token can be bound to.
async fn create_and_revoke_a_token(page: &Page<'_>, dir: &Path) -> Result<()> {
    const NAME: &str = "from-the-page";
    page.open("/tokens", "Tokens").await?;
    page.click("create-token").await?;
    page.is_there("token-name").await?;
    page.browser.type_into("token-name", NAME).await?;
    page.click("token-fleet-default").await?;
    page.browser.type_into("token-rate", "many").await?;
    page.browser.type_into("token-concurrent", "4").await?;
    page.click("token-submit").await?;
    page.holds(
        "the wrong limit is told",
        "return /whole number/.test(document.querySelector('dialog[open] [role=alert]')?.innerText ?? '')",
    )
    .await?;
    page.picture(dir, "token-form").await?;
    page.paste("token-rate", "50").await?;
    page.click("token-submit").await?;
    let text = page.browser.text("token-text", LIMIT).await?;
    let ask = Ask::get("/v1/status").header("authorization", format!("Bearer {text}"));
    ask.send(page.group.http(0), LIMIT)
        .await?
        .ok()
        .context("the token that the page showed")?;
    let list = page.api("/v1/tokens").await?;
    let made = one(&list, "tokens", "name", NAME).context("the token")?;
    ensure!(
        made["fleets"][0] == "default" && made["requests_per_s"] == 50 && made["concurrent"] == 4,
        "{made}"
    );
    page.click("token-done").await?;
    let row = format!("token-row\"][data-name=\"{NAME}");
    page.holds(
        "its limits are listed",
        &format!("return /default.*50 req\\/s, 4 concurrent/s.test(document.querySelector('[data-testid=\"{row}\"]')?.innerText ?? '')"),
    )
    .await?;
    press_in(page, &row, "revoke").await?;
    agree(page, Some(NAME), "revoked").await?;
    let list = page.api("/v1/tokens").await?;
    ensure!(one(&list, "tokens", "name", NAME).is_none(), "{list}");
    Ok(())
}

/// Starts a fourth manager with what the page gives for it.
async fn add_a_manager(page: &Page<'_>) -> Result<Manager> {
    page.open("/managers", "Managers").await?;
    page.click("add-manager").await?;
    page.click("create-invitation").await?;
    let token = page.browser.text("manager-token", LIMIT).await?;
    let lines = page.browser.text("manager-settings", LIMIT).await?;
    let ports = ports::reserve_many(PORTS_EACH)?;
    let program = sibling_bin_dir()?.join("krakend-cluster-manager");
    let ports = [ports[0], ports[1], ports[2]];
    let mut fourth = Manager::new(4, page.group.dir.path(), &program, ports)?;
    let file = fourth.dir.join("manager-join-token");
    write_private(&file, &token)?;
    let settings = format!(
        "name: manager-4\ndata_dir: {}\nlisten_http: {}\nlisten_nodes: {}\nlisten_managers: {}\njoin_token_file: {}\n{}\n",
        fourth.data_dir().display(),
        fourth.http,
        fourth.nodes,
        fourth.managers,
        file.display(),
        lines.replace("<its name or address>", "127.0.0.1"),
    );
    std::fs::write(fourth.settings(), settings)?;
    fourth.start()?;
    Ok(fourth)
}

/// Joins as a learner, gets a vote, leads, and is taken out while it does.
async fn a_managers_life(page: &Page<'_>) -> Result<()> {
    let _fourth = add_a_manager(page).await?;
    let list = "/v1/managers";
    let votes = |told: &Value| one(told, "managers", "name", "manager-4")?["voter"].as_bool();
    told(page, list, |told| votes(told) == Some(false)).await?;
    page.open("/managers", "Managers").await?;
    page.click("menu-manager-4").await?;
    page.click("menu-promote").await?;
    page.shows("toast", "manager-4 is a voter").await?;
    told(page, list, |told| votes(told) == Some(true)).await?;
    page.open("/managers", "Managers").await?;
    page.click("menu-manager-4").await?;
    page.click("menu-lead").await?;
    agree(page, None, "manager-4 is the leader").await?;
    told(page, "/v1/status", |it| it["leader_name"] == "manager-4").await?;
    // The leader's row goes to the top: not while it is clicked.
    page.open("/managers", "Managers").await?;
    page.click("menu-manager-4").await?;
    page.click("menu-remove").await?;
    agree(page, Some("manager-4"), "manager-4 removed").await?;
    told(page, list, |told| votes(told).is_none()).await?;
    let before = told(page, "/v1/status", |it| it["leader_id"].is_string()).await?;
    page.click("transfer").await?;
    agree(page, None, "is the leader").await?;
    let leader = &before["leader_id"];
    told(page, "/v1/status", |it| {
        it["leader_id"].is_string() && it["leader_id"] != *leader
    })
    .await
    .map(drop)
}

async fn install_and_remove_a_licence(page: &Page<'_>) -> Result<()> {
    let secret = page.group.dir.path().join("group-secret");
    let secret = secret.to_str().context("a path")?;
    let issue = ["license", "issue", "--subscriber", "From the page"];
    let limits = ["--max-nodes", "25", "--secret-file", secret];
    let licence = says(page.group, &[issue, limits].concat())?;
    page.open("/licence", "Licence").await?;
    page.click("install-licence").await?;
    page.is_there("licence-text").await?;
    page.paste("licence-text", licence.trim()).await?;
    page.click("verify-licence").await?;
    page.click("confirm-licence").await?;
    page.shows("toast", "Licence installed").await?;
    page.shows("signed-with", "HS256").await?;
    let told = page.api("/v1/license").await?;
    ensure!(
        told["subscriber"] == "From the page" && told["max_nodes"] == 25,
        "{told}"
    );
    page.click("remove-licence").await?;
    agree(page, Some("remove"), "Licence removed").await?;
    let told = page.api("/v1/license").await?;
    ensure!(told["subscriber"].is_null(), "{told}");
    Ok(())
}

/// The trail is verified and saved whole, and the backup is one that the command line takes.
async fn verify_and_save(page: &Page<'_>) -> Result<()> {
    let trail = page.api("/v1/audit/verify").await?;
    page.open("/events?tab=audit", "Events and audit").await?;
    page.click("verify").await?;
    page.shows("chain", "hash chain verified to").await?;
    ensure!(trail["ok"] == true, "{trail}");
    page.click("export-audit").await?;
    let file = page.browser.saved(".jsonl", LIMIT).await?;
    let text = std::fs::read_to_string(file)?;
    ensure!(
        trail["head"]
            .as_str()
            .is_some_and(|head| text.contains(head)),
        "the newest record is not in the file: {trail}"
    );
    let records = trail["records"].as_u64().context("records")?;
    ensure!(
        text.lines().count() as u64 >= records,
        "{} of {records} records",
        text.lines().count()
    );
    page.open("/managers", "Managers").await?;
    page.click("snapshot").await?;
    let file = page.browser.saved(".backup", LIMIT).await?;
    let file = file.to_str().context("a path")?;
    let inspect = ["snapshot", "inspect", file, "--output", "json"];
    let backup: Value = serde_json::from_str(&says(page.group, &inspect)?)?;
    let group = page.api("/v1/status").await?["group_id"].clone();
    ensure!(backup["group_id"] == group, "{backup}");
    Ok(())
}

async fn everything(page: &Page<'_>, dir: &Path, pool: &mut Pool) -> Result<()> {
    page.sign_in().await?;
    drain_and_restart(page, pool).await?;
    add_a_node(page, dir, pool).await?;
    create_and_revoke_a_token(page, dir).await?;
    install_and_remove_a_licence(page).await?;
    a_managers_life(page).await?;
    remove_a_node(page, pool).await?;
    verify_and_save(page).await?;
    page.was_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_the_dashboard_offers_is_done_when_it_is_asked_for() -> Result<()> {
    let Some(programs) = page::programs() else {
        return Ok(());
    };
    let axe = page::axe()?;
    let dir = pictures()?;
    // A learner stays one until the page gives it a vote.
    let group = Group::start_saying(3, "promote_after_s: 3600\n").await?;
    let same = |_| Ipv4Addr::LOCALHOST;
    let mut pool = Pool::start_on(&group, NODES, same, |_| String::new(), NODES - 1).await?;
    pool.publish(&group).await?;
    let browser = Browser::start(&programs, group.dir.path()).await?;
    let mut page = Page::new(&browser, &group, 0);
    page.axe = axe;
    let done = everything(&page, &dir, &mut pool).await;
    if done.is_err() {
        // Whatever the page shows now tells more than the error.
        let _ = browser.screenshot(&dir.join("failure-actions.png")).await;
    }
    browser.quit().await;
    done
}
