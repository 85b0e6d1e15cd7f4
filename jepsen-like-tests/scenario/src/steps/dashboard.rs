//! Step 9: a browser logs in to the dashboard with the admin token and checks that it updates live.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde::Serialize;
use serde_json::Value;

use super::STEP_TIMEOUT;
use crate::browser::{Browser, BrowserBinaries};
use crate::scenario_cluster::{MANAGER_COUNT, ScenarioCluster};
use crate::wait::{PollResult, until};

/// The values that the dashboard displayed.
#[derive(Debug, Serialize)]
pub struct DashboardObservations {
    pub managers: usize,
    pub leader: String,
    pub nodes: usize,
    pub verdict: String,
    /// The successive request rates that the page displayed without a reload.
    pub requests_per_s: Vec<String>,
    pub screenshots: Vec<String>,
}

/// The outcome of the step if it did not fail.
#[derive(Debug)]
pub enum DashboardStepOutcome {
    Observed(DashboardObservations),
    /// No browser is installed, which is allowed outside CI.
    Skipped(String),
}

/// Runs the step while traffic flows.
///
/// # Errors
/// The page shows unexpected content or does not update, or `CI=true` is set and there is no browser.
pub async fn run(cluster: &ScenarioCluster) -> Result<DashboardStepOutcome> {
    let Some(binaries) = BrowserBinaries::find() else {
        let missing = "chromium or chromedriver is not on the PATH (Debian: apt-get install chromium chromium-driver)";
        if std::env::var("CI").is_ok_and(|ci| ci == "true") {
            bail!("{missing}; with CI=true that is a failure");
        }
        return Ok(DashboardStepOutcome::Skipped(missing.to_owned()));
    };
    let browser = Browser::start(&binaries, &cluster.options.dir).await?;
    let result = inspect_dashboard(cluster, &browser).await;
    if result.is_err() {
        // A screenshot explains the failure better than the error does.
        let _ = browser
            .screenshot(&cluster.options.dir.join("browser-failure.png"))
            .await;
    }
    browser.quit().await;
    result.map(DashboardStepOutcome::Observed)
}

async fn inspect_dashboard(
    cluster: &ScenarioCluster,
    browser: &Browser,
) -> Result<DashboardObservations> {
    browser.emulate_screen(1440, 900, "light").await?;
    browser
        .open(&format!("http://{}/", cluster.managers[0].http))
        .await?;
    log_in(cluster, browser).await?;
    let verdict = browser.text("verdict", STEP_TIMEOUT).await?;
    browser.click("nav-m").await?;
    let (managers, leader) = wait_for_managers(browser).await?;
    browser.click("nav-o").await?;
    let nodes = wait_for_nodes(cluster, browser).await?;
    let requests_per_s = observe_live_updates(browser).await?;
    let screenshots = save_screenshots(browser, &cluster.options.dir.join("screenshots")).await?;
    Ok(DashboardObservations {
        managers,
        leader,
        nodes,
        verdict,
        requests_per_s,
        screenshots,
    })
}

async fn log_in(cluster: &ScenarioCluster, browser: &Browser) -> Result<()> {
    until("the login page is there", STEP_TIMEOUT, || async {
        let is_present = browser
            .run_script("return !!document.querySelector('[data-testid=\"login-token\"]')")
            .await?;
        Ok(PollResult::ready_if(is_present == true, "no login-token"))
    })
    .await?;
    browser
        .type_into("login-token", cluster.api.token())
        .await?;
    browser.click("login-submit").await
}

async fn wait_for_managers(browser: &Browser) -> Result<(usize, String)> {
    until(
        "the page shows three managers and one leader",
        STEP_TIMEOUT,
        || async {
            let rows = attributes(browser, "manager").await?;
            let leaders: Vec<_> = rows
                .iter()
                .filter(|row| {
                    row["role"]
                        .as_str()
                        .is_some_and(|role| role.eq_ignore_ascii_case("leader"))
                })
                .collect();
            Ok(match leaders.as_slice() {
                [leader] if rows.len() == MANAGER_COUNT => PollResult::Ready((
                    rows.len(),
                    leader["name"].as_str().unwrap_or_default().to_owned(),
                )),
                _ => PollResult::Pending(format!("{rows:?}")),
            })
        },
    )
    .await
}

async fn wait_for_nodes(cluster: &ScenarioCluster, browser: &Browser) -> Result<usize> {
    let version = cluster.digests.len().to_string();
    until(
        "the page shows every node active with its version",
        STEP_TIMEOUT,
        || async {
            let rows = attributes(browser, "node").await?;
            let is_up_to_date = |name: &str| {
                rows.iter().any(|row| {
                    row["name"] == name
                        && row["state"]
                            .as_str()
                            .is_some_and(|s| s.eq_ignore_ascii_case("active"))
                        && row["version"]
                            .as_str()
                            .is_some_and(|v| v.trim_start_matches('v') == version)
                })
            };
            let all = cluster
                .nodes
                .iter()
                .all(|node| is_up_to_date(&node.target.name));
            Ok(if all {
                PollResult::Ready(cluster.nodes.len())
            } else {
                PollResult::Pending(format!("{rows:?}"))
            })
        },
    )
    .await
}

/// Returns the `data-*` attributes of all elements with this `data-testid`.
async fn attributes(browser: &Browser, test_id: &str) -> Result<Vec<Value>> {
    let script = format!(
        "return [...document.querySelectorAll('[data-testid=\"{test_id}\"]')].map(e => ({{...e.dataset}}))"
    );
    Ok(browser
        .run_script(&script)
        .await?
        .as_array()
        .cloned()
        .unwrap_or_default())
}

/// Waits for the page to display three successive request rates without reloading.
async fn observe_live_updates(browser: &Browser) -> Result<Vec<String>> {
    browser.run_script("window.sameDocument = true").await?;
    let mut values: Vec<String> = Vec::new();
    while values.len() < 3 {
        let next = until(
            "requests per second change in the page",
            STEP_TIMEOUT,
            || async {
                let text = browser
                    .text("requests-per-s", Duration::from_secs(5))
                    .await?;
                let has_changed =
                    text.chars().any(|c| c.is_ascii_digit()) && values.last() != Some(&text);
                Ok(if has_changed {
                    PollResult::Ready(text)
                } else {
                    PollResult::Pending(text)
                })
            },
        );
        let next = next.await?;
        values.push(next);
    }
    ensure!(
        browser
            .run_script("return window.sameDocument === true")
            .await?
            == true,
        "the page was loaded again while it was watched"
    );
    Ok(values)
}

async fn save_screenshots(browser: &Browser, dir: &Path) -> Result<Vec<String>> {
    std::fs::create_dir_all(dir)?;
    let mut paths = Vec::new();
    for (name, width, height, scheme) in [
        ("light", 1440, 900, "light"),
        ("dark", 1440, 900, "dark"),
        ("phone", 390, 844, "light"),
    ] {
        browser.emulate_screen(width, height, scheme).await?;
        // Wait for two frames, because the first may still have the old size.
        browser.run_script("return new Promise(done => requestAnimationFrame(() => requestAnimationFrame(() => done(true))))").await?;
        let overflow = browser.run_script("return document.documentElement.scrollWidth - document.documentElement.clientWidth").await?;
        ensure!(
            overflow.as_i64().unwrap_or(1) <= 0,
            "at {width} pixels the page is {overflow} pixels too wide"
        );
        let file = dir.join(format!("{name}.png"));
        browser.screenshot(&file).await?;
        paths.push(file.display().to_string());
    }
    Ok(paths)
}
