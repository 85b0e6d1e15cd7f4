//! Tests load errors and the per-user behaviour of the dashboard in a real browser: roles, fleets, themes, time zones and
//! sign-out.

use anyhow::{Result, ensure};
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::http::HttpRequest;
use serde_json::json;
use std::path::Path;

use crate::group::ManagerGroup;
use crate::page;
use crate::page::{DashboardPage, screenshot_dir};

/// Makes requests for nodes, versions and statistics fail until `window.healed` is set, and drops the stream's live updates.
const FAIL_READS_SCRIPT: &str = "const real = window.fetch; window.fetch = (...a) => !window.healed && /\\/v1\\/(nodes|statistics|fleets\\/default\\/versions)/.test(a[0].url ?? a[0]) ? Promise.reject(new TypeError('lost')) : real(...a);
    const listen = EventSource.prototype.addEventListener; EventSource.prototype.addEventListener = function (kind, ...rest) { if (kind !== 'live') listen.call(this, kind, ...rest) }";

/// Injects seven incidents into the event stream, which is more than the overview initially lists.
const INJECT_INCIDENTS_SCRIPT: &str = "const listen = EventSource.prototype.addEventListener; EventSource.prototype.addEventListener = function (kind, hear) { listen.call(this, kind, e => {
        if (kind !== 'heartbeat') return hear(e);
        const told = JSON.parse(e.data); told.incidents = [1, 2, 3, 4, 5, 6, 7].map(n => ({kind: 'new', subject: {kind: 'group', name: ''}, area: 'new',
            severity: 'warning', status: 'active', title: `number ${n}`, description: '', started_at: told.now, remedies: []}));
        hear(new MessageEvent(kind, {data: JSON.stringify(told)}));
    }) }";

/// When data cannot be loaded, no page claims that all is well, and each failed panel shows its next retry time.
async fn load_errors_are_displayed(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    let key = page.browser.add_init_script(FAIL_READS_SCRIPT).await?;
    for (path, title) in [
        ("/nodes", "Nodes"),
        ("/configuration", "Configuration"),
        ("/configuration/editor", "Configuration"),
        ("/configuration/drift", "Configuration"),
    ] {
        page.open(path, title).await?;
        page.wait_for_text("failed", "Could not load").await?;
        page.wait_for_text("failed", "Retrying at").await?;
    }
    let claims_all_clear =
        "return /No drift|All clear|no data yet/.test(document.querySelector('#sheet').innerText)";
    ensure!(
        page.browser.run_script(claims_all_clear).await? == false,
        "no drift is seen"
    );
    page.open("/", "Overview").await?;
    page.wait_until(
        "verdict, attention, charts, nodes and configuration say that they could not load",
        "return document.querySelectorAll('[data-testid=\"failed\"]').length === 7",
    )
    .await?;
    ensure!(
        page.browser.run_script(claims_all_clear).await? == false,
        "all is well"
    );
    page.screenshot_and_audit(dir, "failed").await?;
    // Heal and click in one script, because the page's own retry could otherwise remove the button first.
    page.wait_until(
        "the retry button is clicked",
        "const button = document.querySelector('[data-testid=\"again\"]');
         if (button) { window.healed = true; button.click(); }
         return !!button",
    )
    .await?;
    page.wait_until(
        "it is read once it can be",
        "return !document.querySelector('[data-testid=\"failed\"]') && !!document.querySelector('[data-testid=\"verdict\"]')",
    )
    .await?;
    page.browser.remove_init_script(key).await
}

/// The attention list can be expanded to show the last of many incidents.
async fn every_incident_can_be_seen(page: &DashboardPage<'_>) -> Result<()> {
    let key = page
        .browser
        .add_init_script(INJECT_INCIDENTS_SCRIPT)
        .await?;
    page.open("/", "Overview").await?;
    page.wait_until(
        "all incidents are listed when they are asked for",
        "const more = document.querySelector('[data-testid=\"more-attention\"]'); if (more?.innerText.endsWith('more')) more.click(); return document.querySelector('.attention').innerText.includes('number 7')",
    )
    .await?;
    page.browser.remove_init_script(key).await
}

/// Only the invalid one of three fields is marked, and the group's status is announced to screen readers.
async fn wrong_fields_are_marked_and_the_group_is_announced(
    page: &DashboardPage<'_>,
) -> Result<()> {
    page.open("/tokens", "Tokens").await?;
    page.wait_for_text("announced", "Leader manager-1").await?;
    page.click("create-token").await?;
    page.wait_for_element("token-name").await?;
    page.browser.type_into("token-name", "x").await?;
    page.browser.type_into("token-rate", "many").await?;
    page.click("token-submit").await?;
    page.wait_until(
        "the wrong field has the mark, and no other",
        "const marked = id => getComputedStyle(document.querySelector(`[data-testid=\"${id}\"]`).closest('.field')).boxShadow.includes('inset');
         return [marked('token-name'), marked('token-rate'), marked('token-concurrent')].join() === 'false,true,false'",
    )
    .await?;
    // Navigate away to close the dialog.
    page.open("/nodes", "Nodes").await
}

/// The tokens page shows an operator which role it requires, and the audit trail does the same for a viewer. Only the operator
/// can check a draft for publication.
async fn pages_name_the_required_role(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    for (role, path, title, required_role) in [
        ("operator", "/tokens", "Tokens", "the admin role"),
        (
            "viewer",
            "/events?tab=audit",
            "Events and audit",
            "the operator role",
        ),
    ] {
        let token = page.group.create_token(json!({"role": role})).await?;
        page.sign_out().await?;
        page.sign_in_with(&token).await?;
        page.open(path, title).await?;
        page.wait_for_text("failed", required_role).await?;
        page.screenshot_and_audit(dir, &format!("refused-{role}"))
            .await?;
        let has_retry_button = "return !!document.querySelector('[data-testid=\"again\"]')";
        let has_retry_button = page.browser.run_script(has_retry_button).await?;
        ensure!(has_retry_button == false, "a {role} may try again in vain");
        page.open("/configuration/editor", "Configuration").await?;
        let is_disabled = "return document.querySelector('[data-testid=\"check\"]')?.getAttribute('aria-disabled')";
        let expected = (role == "viewer").to_string();
        page.wait_until(
            &format!("a {role} may check or is told why not"),
            &format!("return (() => {{ {is_disabled} }})() === '{expected}'"),
        )
        .await?;
    }
    page.sign_out().await?;
    page.sign_in().await
}

async fn another_fleet_can_be_selected(page: &DashboardPage<'_>) -> Result<()> {
    let request = HttpRequest::json("PUT", "/v1/fleets/edge", &json!({}));
    page.group.request(0, request).await?.ok()?;
    page.open("/", "Overview").await?;
    page.wait_until(
        "the other fleet can be chosen",
        "const s = document.querySelector('[aria-label=Fleet]'); if (!s) return false; s.value = 'edge'; s.dispatchEvent(new Event('change', {bubbles: true})); return true",
    )
    .await?;
    for fleet in ["edge", "default"] {
        let version = if fleet == "edge" { "none" } else { "v1" };
        page.wait_until(
            &format!("{fleet} is shown"),
            &format!("return document.querySelector('[aria-label=Fleet]')?.value === '{fleet}' && document.querySelector('[data-testid=\"nav-c\"] .badge')?.innerText.trim() === '{version}'"),
        )
        .await?;
        // The fleet stays selected after a page reload.
        page.open("/configuration", "Configuration").await?;
        page.wait_until(
            &format!("{fleet} is still shown"),
            &format!("return document.querySelector('.head-context')?.innerText === '{fleet}'"),
        )
        .await?;
        page.wait_until(
            "the first fleet can be chosen",
            "const s = document.querySelector('[aria-label=Fleet]'); if (!s) return false; s.value = 'default'; s.dispatchEvent(new Event('change', {bubbles: true})); return true",
        )
        .await?;
    }
    Ok(())
}

/// The event list covers all fleets, and both fleets have a v1. An event must open its own fleet's version, under a URL that
/// names the fleet so that it can be shared.
async fn an_event_opens_the_version_of_its_fleet(page: &DashboardPage<'_>) -> Result<()> {
    let backend = json!([{"url_pattern": "/b", "host": ["http://127.0.0.1:8000"]}]);
    let endpoints = json!([{"endpoint": "/edge", "backend": backend}]);
    let document = json!({"version": 3, "endpoints": endpoints});
    let request = HttpRequest::json("POST", "/v1/fleets/edge/versions", &document);
    let request = request.header("if-none-match", "*");
    page.group.request(0, request).await?.ok()?;
    page.open("/events?fleet=default", "Events and audit")
        .await?;
    page.wait_until(
        "the newest publication is there",
        "const row = [...document.querySelectorAll('[data-testid=\"event-row\"] button')].find(b => b.innerText.includes('published v1')); row?.click(); return !!row",
    )
    .await?;
    page.click("open-version").await?;
    let is_at = |fleet: &str, address: &str| {
        format!(
            "return document.querySelector('[aria-label=Fleet]')?.value === '{fleet}' && location.pathname + location.search === '{address}'"
        )
    };
    let of_edge = is_at("edge", "/configuration/1?fleet=edge");
    page.wait_until("the version is that of the event", &of_edge)
        .await?;
    page.browser.run_script("history.back()").await?;
    let before = is_at("default", "/events?fleet=default");
    page.wait_until("the page before is of its fleet again", &before)
        .await?;
    page.open("/configuration/1?fleet=edge", "Configuration")
        .await?;
    page.wait_until("the address opens the same elsewhere", &of_edge)
        .await?;
    page.open("/?fleet=default", "Overview").await
}

async fn the_theme_survives_a_reload(page: &DashboardPage<'_>) -> Result<()> {
    let theme = "document.documentElement.getAttribute('data-theme')";
    let background = "getComputedStyle(document.querySelector('#sheet')).backgroundColor";
    let light = page
        .browser
        .run_script(&format!("return {background}"))
        .await?;
    page.click("theme").await?;
    let dark = format!("return {theme} === 'dark' && {background} !== {light}");
    page.wait_until("the page is dark", &dark).await?;
    page.open("/nodes", "Nodes").await?;
    page.wait_until("it is still dark", &dark).await?;
    page.click("theme").await?;
    let light = format!("return {theme} === 'light' && {background} === {light}");
    page.wait_until("the page is light again", &light).await
}

/// A time is displayed with the daylight saving offset of its own date, not of today.
async fn times_have_the_offset_of_their_day(page: &DashboardPage<'_>) -> Result<()> {
    page.browser.set_time_zone("Europe/Berlin").await?;
    for (from, to, expected) in [
        (
            "2025-07-01T10:00:00Z",
            "2025-07-01T11:00:00Z",
            "12:00 to 1 Jul 2025, 13:00",
        ),
        (
            "2025-01-15T10:00:00Z",
            "2025-01-15T11:00:00Z",
            "11:00 to 15 Jan 2025, 12:00",
        ),
    ] {
        page.open(&format!("/traffic?from={from}&to={to}"), "Traffic")
            .await?;
        page.wait_for_text("between", expected).await?;
        page.click("between").await?;
        let has_start_time = format!(
            "return document.querySelector('[data-testid=\"from\"]')?.value.endsWith('T{}')",
            &expected[..5]
        );
        page.wait_until("the field has the same time", &has_start_time)
            .await?;
        page.click("apply-range").await?;
        let url_has_start_time =
            format!("return decodeURIComponent(location.search).includes('{from}')");
        page.wait_until("it is read back", &url_has_start_time)
            .await?;
    }
    page.browser.set_time_zone("").await
}

/// A draft may contain secrets, so signing out deletes it after a confirmation.
async fn drafts_end_with_the_session(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    page.wait_for_element("editor").await?;
    page.paste_draft("{\"password\": \"s3cret\"}").await?;
    let has_draft = "return JSON.stringify(localStorage).includes('s3cret')";
    ensure!(
        page.browser.run_script(has_draft).await? == true,
        "no draft is kept"
    );
    page.click("sign-out").await?;
    page.click("confirm").await?;
    page.wait_for_element("login-token").await?;
    ensure!(
        page.browser.run_script(has_draft).await? == false,
        "the draft is left"
    );
    let theme = "return localStorage.getItem('theme')";
    ensure!(
        page.browser.run_script(theme).await? == "light",
        "the theme is gone"
    );
    Ok(())
}

async fn run_all_checks(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    page.group.publish(0).await?;
    page.sign_in().await?;
    load_errors_are_displayed(page, dir).await?;
    every_incident_can_be_seen(page).await?;
    wrong_fields_are_marked_and_the_group_is_announced(page).await?;
    pages_name_the_required_role(page, dir).await?;
    another_fleet_can_be_selected(page).await?;
    an_event_opens_the_version_of_its_fleet(page).await?;
    times_have_the_offset_of_their_day(page).await?;
    the_theme_survives_a_reload(page).await?;
    drafts_end_with_the_session(page).await?;
    page.assert_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_dashboard_follows_each_users_role_and_preferences() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let axe = page::load_axe()?;
    let dir = screenshot_dir()?;
    let group = ManagerGroup::start(1).await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let mut page = DashboardPage::new(&browser, &group, 0);
    page.axe = axe;
    let result = run_all_checks(&page, &dir).await;
    if result.is_err() {
        // A screenshot of the page explains a failure better than the error alone.
        let _ = browser.screenshot(&dir.join("failure-readers.png")).await;
    }
    browser.quit().await;
    result
}
