//! Tests a new cluster's first steps in a real browser: the first node and endpoint, the form and the text editor as two views of one
//! draft, fleets, and draining several nodes.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::common;
use crate::dashboard_versions::{publish_as, publish_with_query};
use crate::group::{ManagerGroup, TIMEOUT};
use crate::page::{self, DashboardPage, screenshot_dir};
use crate::pool::NodePool;

/// WebDriver's codes for these keys.
const TAB: &str = "\u{e004}";
const ENTER: &str = "\u{e007}";
const CONTROL_Z: &str = "\u{e009}z\u{e000}";

/// Has a comment, an unknown key, an unusual order, a long namespace name and its own layout.
const HANDWRITTEN: &str = r#"{
    "endpoints": [
        {   "@comment": "owned by payments",
            "backend": [{"url_pattern": "/b", "host": ["http://127.0.0.1:10"],
                "extra_config": {"github.com/devopsfaith/krakend-circuitbreaker/gobreaker": {"max_errors": 7}}}],
            "timeout": "1s", "x-owner": 1.50,
            "endpoint": "/a" }
    ],
    "version": 3
}"#;

async fn draft(page: &DashboardPage<'_>) -> Result<String> {
    let script = "return localStorage.getItem('draft:default')";
    let text = page.browser.run_script(script).await?;
    Ok(text.as_str().context("a draft")?.to_owned())
}

async fn wait_for_focus(page: &DashboardPage<'_>, test_id: &str) -> Result<()> {
    let script = format!("return document.activeElement.dataset.testid === '{test_id}'");
    page.wait_until(&format!("{test_id} has the focus"), &script)
        .await
}

/// Presses Tab until the element has the focus, which proves that a keyboard reaches it.
async fn tab_to(page: &DashboardPage<'_>, test_id: &str) -> Result<()> {
    page.wait_for_element(test_id).await?;
    for _ in 0..80 {
        let focused = "return document.activeElement.dataset.testid";
        if page.browser.run_script(focused).await? == test_id {
            return Ok(());
        }
        page.browser.press_keys(TAB).await?;
    }
    anyhow::bail!("the Tab key does not reach {test_id}")
}

async fn enter_by_keyboard(page: &DashboardPage<'_>, test_id: &str, keys: &str) -> Result<()> {
    tab_to(page, test_id).await?;
    page.browser.press_keys(keys).await
}

async fn the_first_node_joins(page: &DashboardPage<'_>, dir: &Path) -> Result<NodePool> {
    page.open("/", "Overview").await?;
    page.wait_for_element("first-node").await?;
    page.screenshot_and_audit(dir, "first-steps").await?;
    page.click("first-node").await?;
    page.click("create-join-token").await?;
    page.wait_for_element("join-token").await?;
    let pool = NodePool::start(page.group, 2).await?;
    page.wait_for_match("[data-testid=first-steps] li", r"done.*\|.*Add endpoint")
        .await?;
    // Escape does not close a dialog that shows a secret.
    let close = "document.querySelector('dialog[open] .dialog-foot .primary').click()";
    page.browser.run_script(close).await?;
    Ok(pool)
}

async fn a_protected_endpoint_is_published_by_keyboard(
    page: &DashboardPage<'_>,
    dir: &Path,
    pool: &NodePool,
) -> Result<()> {
    let key_set = "/endpoints/0/extra_config/auth~1validator/jwk_url";
    enter_by_keyboard(page, "first-endpoint", ENTER).await?;
    wait_for_focus(page, "/endpoints/0/endpoint").await?;
    page.browser.press_keys("/users/{id}").await?;
    enter_by_keyboard(
        page,
        "/endpoints/0/backend/0/host",
        "http://127.0.0.1:10, http://127.0.0.1:11",
    )
    .await?;
    enter_by_keyboard(page, "/endpoints/0/backend/0/url_pattern", "/u/{id}").await?;
    enter_by_keyboard(page, "add-auth/validator", ENTER).await?;
    wait_for_focus(page, key_set).await?;
    // The check warns of a token check without keys, and the form shows that at the field.
    enter_by_keyboard(page, "check", ENTER).await?;
    page.wait_for_text("form-finding", "jwk_url").await?;
    tab_to(page, key_set).await?;
    page.screenshot_and_audit(dir, "endpoint-form").await?;
    enter_by_keyboard(page, key_set, "https://127.0.0.1:10/jwks.json").await?;
    enter_by_keyboard(page, "publish", ENTER).await?;
    enter_by_keyboard(page, "confirm", ENTER).await?;
    page.wait_for_text("toast", "v1 is published").await?;
    let version = page.api("/v1/fleets/default/versions/1").await?;
    let backend =
        json!([{"host": ["http://127.0.0.1:10", "http://127.0.0.1:11"], "url_pattern": "/u/{id}"}]);
    ensure!(
        version["document"]["endpoints"][0]["backend"] == backend,
        "{version}"
    );
    ensure!(version["from_pipeline"] == false, "{version}");
    until("a request without a token is rejected", TIMEOUT, || async {
        let response = HttpRequest::get("/users/1")
            .send(pool.public(0), TIMEOUT)
            .await?;
        Ok(match response.status.as_u16() {
            401 => PollResult::Ready(()),
            status => PollResult::Pending(status.to_string()),
        })
    })
    .await
}

async fn the_form_changes_only_what_is_edited(page: &DashboardPage<'_>) -> Result<()> {
    let max_errors = "/endpoints/0/backend/0/extra_config/github.com~1devopsfaith~1krakend-circuitbreaker~1gobreaker/max_errors";
    page.open("/configuration/editor", "Configuration").await?;
    page.paste_draft(HANDWRITTEN).await?;
    page.open("/configuration/endpoints", "Configuration")
        .await?;
    page.wait_for_text("other-keys", "@comment, x-owner")
        .await?;
    let is_loaded = "return performance.getEntriesByType('resource').some(it => it.name.includes('/assets/editor'))";
    ensure!(
        page.browser.run_script(is_loaded).await? == false,
        "the form downloads the editor"
    );
    page.paste("/endpoints/0/timeout", "2s").await?;
    page.paste(max_errors, "8").await?;
    let expected = HANDWRITTEN.replace("1s", "2s").replace(": 7", ": 8");
    ensure!(draft(page).await? == expected, "{}", draft(page).await?);
    page.click("remove-endpoint").await?;
    page.wait_for_match(".endpoint-list", "No endpoints yet")
        .await?;
    page.click("undo").await?;
    ensure!(draft(page).await? == expected, "{}", draft(page).await?);
    page.click("show-in-editor").await?;
    wait_for_focus(page, "editor").await?;
    page.wait_for_match(".editor-head", "line 3,").await
}

async fn the_editor_completes_folds_and_marks_findings(
    page: &DashboardPage<'_>,
    dir: &Path,
) -> Result<()> {
    if page
        .browser
        .run_script("return !document.querySelector('.cm-editor')")
        .await?
        == true
    {
        ensure!(
            std::env::var_os("KRAKEND_REQUIRE_EDITOR").is_none(),
            "the editor did not load"
        );
        common::skip("the dashboard was built without npm, so it has no CodeMirror");
        return Ok(());
    }
    let is_styled =
        "return getComputedStyle(document.querySelector('.cm-editor')).display === 'flex'";
    page.wait_until("the policy allows the editor's styles", is_styled)
        .await?;
    // The pasted text ends inside an endpoint, and the caret is at its end.
    page.paste_draft(r#"{"version": 3, "endpoints": [{"endpoint": "/a", "extra_config": {"#)
        .await?;
    page.browser.press_keys("\"auth/v").await?;
    page.wait_for_match(".cm-tooltip-autocomplete li", "^auth/validator")
        .await?;
    until("the completion is accepted", TIMEOUT, || async {
        // The list ignores input during its first milliseconds.
        let pick = "document.querySelector('.cm-tooltip-autocomplete li')?.dispatchEvent(new MouseEvent('mousedown', {bubbles: true}))";
        page.browser.run_script(pick).await?;
        let text = draft(page).await?;
        Ok(if text.ends_with(r#"{"auth/validator": {}"#) { PollResult::Ready(()) } else { PollResult::Pending(text) })
    })
    .await?;
    page.browser.press_keys(CONTROL_Z).await?;
    ensure!(
        !draft(page).await?.contains("validator"),
        "undo has no effect"
    );
    page.paste_draft(&HANDWRITTEN.replace("1s", "3x")).await?;
    page.click("check").await?;
    page.wait_for_match(
        ".finding-token.error, .finding-message.error",
        r#"^"3x"\|Error .*3x"#,
    )
    .await?;
    page.screenshot_and_audit(dir, "editor-findings").await?;
    let fold = "const marker = [...document.querySelectorAll('.cm-foldGutter span[title=\"Fold line\"]')][1], box = marker.getBoundingClientRect();
        marker.dispatchEvent(new MouseEvent('click', {bubbles: true, clientX: box.x + 2, clientY: box.y + 5}))";
    page.browser.run_script(fold).await?;
    let is_folded = "return !document.querySelector('.cm-content').innerText.includes('payments')";
    page.wait_until("the endpoints are folded", is_folded).await
}

/// Nothing is published unchecked: a guessed token check stops the publication, and other warnings are in its dialog.
async fn publishing_checks_and_warns(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    page.click("discard").await?;
    page.click("confirm").await?;
    page.wait_for_editor_text("/users/").await?;
    let declaration = "?expect=lost-protection:GET%20/a";
    publish_with_query(page, &page.group.token, HANDWRITTEN.into(), declaration).await?;
    page.open("/configuration/editor", "Configuration").await?;
    page.wait_for_text("origin", "v2 was published by a pipeline")
        .await?;
    page.paste_draft(&HANDWRITTEN.replace("\"x-owner\": 1.50", r#""jwt": {"alg": "RS256"}"#))
        .await?;
    page.click("publish").await?;
    page.wait_for_text("toast", "the check found errors")
        .await?;
    page.wait_for_text("findings", "auth/validator").await?;
    page.paste_draft(&HANDWRITTEN.replace("1s", "4s")).await?;
    let shorten = "document.querySelectorAll('dialog').forEach(it => it.style.maxHeight = '120px')";
    page.browser.run_script(shorten).await?;
    page.click("publish").await?;
    let is_at_top = "const it = document.querySelector('dialog[open]');
        if (it?.scrollTop !== 0 || !document.activeElement.matches('h2')) {
            return {top: it?.scrollTop, focus: document.activeElement.outerHTML.slice(0, 200), toasts: document.querySelector('.toasts')?.innerText};
        }
        document.querySelectorAll('dialog').forEach(it => it.style.maxHeight = ''); return true";
    page.wait_until("a long dialog opens at its top", is_at_top)
        .await?;
    page.wait_for_match("dialog[open]", "Warning, line 6: .*x-owner.*pipeline")
        .await?;
    page.screenshot_and_audit(dir, "publish-warnings").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", "v3 is published").await?;
    page.wait_for_match(".diff .code", "timeout.*4s.*x-owner.*endpoint")
        .await
}

async fn several_nodes_are_drained(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    page.open("/nodes", "Nodes").await?;
    page.wait_for_element("node-row").await?;
    for (button, outcome, result, drained) in [
        (
            "drain-chosen",
            "No node would be left",
            "2 nodes drained",
            2,
        ),
        ("undrain-chosen", "are drained", "2 nodes undrained", 0),
    ] {
        page.click("drain-nodes").await?;
        page.click("drain-all").await?;
        page.wait_for_text("drain-outcome", outcome).await?;
        if drained > 0 {
            page.screenshot_and_audit(dir, "drain-dialog").await?;
        }
        page.click(button).await?;
        page.wait_for_text("toast", result).await?;
        let list = page.api("/v1/nodes").await?;
        let nodes = list["nodes"].as_array().into_iter().flatten();
        ensure!(
            nodes.filter(|it| it["draining_since"].is_string()).count() == drained,
            "{list}"
        );
    }
    Ok(())
}

/// Begins and ends in the fleet `staging`.
async fn going_back_closes_the_dialog(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/configuration/editor?fleet=default", "Configuration")
        .await?;
    page.wait_for_editor_text("\"x-owner\": 1.50").await?;
    let choose = "const s = document.querySelector('.side select'); if (!s) return false; s.value = 'staging'; return s.dispatchEvent(new Event('change', {bubbles: true}))";
    page.wait_until("the other fleet is chosen", choose).await?;
    page.wait_for_match(".editor-head", "first version").await?;
    page.paste_draft(HANDWRITTEN).await?;
    page.click("publish").await?;
    page.wait_for_match("dialog[open] h2", "Publish v1 of staging")
        .await?;
    page.browser.run_script("history.back()").await?;
    page.wait_for_match(".editor-head", "based on v").await?;
    let is_closed = "return !document.querySelector('dialog[open]')";
    page.wait_until("the dialog is closed", is_closed).await?;
    page.open("/?fleet=staging", "Overview").await
}

/// A second tab sees the draft's edits. What it changes after the first tab's check is neither published nor lost.
async fn tabs_share_the_draft(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    page.paste_draft(&HANDWRITTEN.replace("1s", "5s")).await?;
    page.click("publish").await?;
    page.wait_for_match("dialog[open]", "Changes endpoint GET /a timeout 4s to 5s")
        .await?;
    page.browser
        .run_script("window.open(location.href)")
        .await?;
    page.browser.switch_to_tab(1).await?;
    page.paste_draft(&HANDWRITTEN.replace("1s", "6s")).await?;
    page.browser.switch_to_tab(0).await?;
    page.wait_for_editor_text("6s").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", "v4 is published").await?;
    let version = page.api("/v1/fleets/default/versions/4").await?;
    ensure!(
        version["document"]["endpoints"][0]["timeout"] == "5s",
        "{version}"
    );
    ensure!(draft(page).await?.contains("6s"));
    page.open("/configuration/editor", "Configuration").await?;
    page.click("publish").await?;
    page.wait_for_match("dialog[open]", "started from v3, but the fleet is on v4")
        .await
}

/// Another tab neither takes an emptied editor for a discarded draft, nor moves this tab's form to another endpoint.
async fn another_tab_does_not_redirect_edits(page: &DashboardPage<'_>) -> Result<()> {
    let document = |paths: &[&str]| {
        json!({"version": 3, "endpoints": Vec::from_iter(paths.iter().map(|it| json!({"endpoint": it})))}).to_string()
    };
    let paste_in_other_tab = async |text: &str| {
        page.browser.switch_to_tab(1).await?;
        page.paste_draft(text).await?;
        page.browser.switch_to_tab(0).await
    };
    paste_in_other_tab(&document(&["/first", "/mine", "/last"])).await?;
    page.open("/configuration/endpoints?endpoint=1", "Configuration")
        .await?;
    page.wait_for_text("form-title", "/mine").await?;
    paste_in_other_tab(&document(&["/mine", "/last"])).await?;
    page.wait_for_match(
        ".endpoint-list code, [data-testid=form-title]",
        r"^/mine\|/last\|GET /mine$",
    )
    .await?;
    page.click("remove-endpoint").await?;
    page.wait_for_element("undo").await?;
    paste_in_other_tab(&document(&["/last", "/later"])).await?;
    page.wait_until(
        "the removal can no longer be undone",
        "return !document.querySelector('[data-testid=undo]')",
    )
    .await?;
    paste_in_other_tab("").await?;
    page.wait_for_element("not-json").await?;
    page.click("discard").await?;
    page.click("confirm").await
}

async fn a_fleet_is_created_changed_and_removed(
    page: &DashboardPage<'_>,
    dir: &Path,
) -> Result<()> {
    let staging = async || anyhow::Ok(page.api("/v1/fleets").await?["fleets"][1].clone());
    page.open("/fleets", "Fleets").await?;
    page.wait_for_match("[data-testid=fleet-row]", "^default 2 v4 Embedded")
        .await?;
    page.click("create-fleet").await?;
    page.paste("fleet-name", "Staging!").await?;
    page.click("submit-fleet").await?;
    page.wait_for_match("dialog[open] [role=alert]", "lower-case")
        .await?;
    page.screenshot_and_audit(dir, "fleet-dialog").await?;
    page.paste("fleet-name", "staging").await?;
    page.click("submit-fleet").await?;
    page.wait_for_element("first-node").await?;
    going_back_closes_the_dialog(page).await?;
    page.click("nav-s").await?;
    page.click("switch-staging-to-Embedded").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", "staging is now meant for")
        .await?;
    ensure!(staging().await?["gateway"] == "embedded");
    page.screenshot_and_audit(dir, "fleets").await?;
    page.click("remove-staging").await?;
    page.wait_for_element("confirm-name").await?;
    page.paste("confirm-name", "staging").await?;
    page.click("confirm").await?;
    // The drop-down becomes plain text once only one fleet is left.
    page.wait_for_match(".side .fleet strong", "^default")
        .await?;
    ensure!(staging().await? == Value::Null);
    Ok(())
}

async fn a_change_of_engine_names_the_limits_that_it_ends(page: &DashboardPage<'_>) -> Result<()> {
    let limits = json!({"router": {"max_payload": 10}, "qos/ratelimit/service": {"max_rate": 3}});
    page.open("/configuration/editor", "Configuration").await?;
    page.paste_draft(&json!({"version": 3, "extra_config": limits}).to_string())
        .await?;
    page.click("publish").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", "v5 is published").await?;
    page.open("/fleets", "Fleets").await?;
    page.click("switch-default-to-KrakenD").await?;
    page.wait_for_match(
        "dialog[open]",
        "(?=.*max_payload)(?=.*qos/ratelimit/service)",
    )
    .await?;
    let renamed = json!({"version": 3, "name": "later", "extra_config": limits});
    publish_as(page, &page.group.token, renamed.to_string()).await?;
    page.click("confirm").await?;
    page.wait_for_match("dialog[open]", "Nothing was done")
        .await
}

async fn run_all_checks(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    page.sign_in().await?;
    let pool = the_first_node_joins(page, dir).await?;
    a_protected_endpoint_is_published_by_keyboard(page, dir, &pool).await?;
    the_form_changes_only_what_is_edited(page).await?;
    the_editor_completes_folds_and_marks_findings(page, dir).await?;
    publishing_checks_and_warns(page, dir).await?;
    tabs_share_the_draft(page).await?;
    another_tab_does_not_redirect_edits(page).await?;
    several_nodes_are_drained(page, dir).await?;
    a_fleet_is_created_changed_and_removed(page, dir).await?;
    a_change_of_engine_names_the_limits_that_it_ends(page).await?;
    page.assert_accessible()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_is_set_up_and_edited_in_a_browser() -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let dir = screenshot_dir()?;
    let group = ManagerGroup::start(1).await?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let mut page = DashboardPage::new(&browser, &group, 0);
    page.axe = page::load_axe()?;
    let result = run_all_checks(&page, &dir).await;
    if result.is_err() {
        let _ = browser.screenshot(&dir.join("failure-editing.png")).await;
    }
    browser.quit().await;
    result
}
