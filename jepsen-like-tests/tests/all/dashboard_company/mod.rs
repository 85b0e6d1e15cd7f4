//! Tests the dashboard with a company's installation, which `cargo xtask demo --company` also starts.

mod images;
mod large_fleet;
mod pages;
mod tasks;

use anyhow::Result;
use jepsen_like_tests::ScenarioOptions;
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::company::Company;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::Value;

use crate::group::TIMEOUT;
use crate::page::{self, DashboardPage, screenshot_dir};

type CompanyPage<'a> = DashboardPage<'a, Company>;

/// Starts the company and a browser. Saves a screenshot under `name` if the checks fail.
async fn in_browser(
    name: &str,
    checks: impl AsyncFnOnce(&CompanyPage<'_>) -> Result<()>,
) -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let dir = tempfile::tempdir()?;
    let options = ScenarioOptions::embedded(3, dir.path().join("company"))?;
    let mut company = Company::prepare(options, None).await?;
    company.start(&mut |_| {}).await?;
    let browser = Browser::start(&binaries, dir.path()).await?;
    let mut page = DashboardPage::at(&browser, &company, company.url());
    page.axe = page::load_axe()?;
    let result = checks(&page).await.and_then(|()| page.assert_accessible());
    if result.is_err() {
        let _ = browser
            .screenshot(&screenshot_dir()?.join(format!("failure-{name}.png")))
            .await;
    }
    browser.quit().await;
    result
}

impl CompanyPage<'_> {
    /// Signs in on the overview, as a user who has never opened the dashboard.
    async fn first_visit(&self, token_name: &str) -> Result<()> {
        if self
            .browser
            .run_script("return !!document.querySelector('[data-testid=sign-out]')")
            .await?
            == true
        {
            self.browser.run_script("localStorage.clear()").await?;
            self.sign_out().await?;
        }
        self.browser.emulate_screen(1280, 800, "light").await?;
        self.browser.open(&self.base_url).await?;
        self.wait_for_element("login-token").await?;
        let token = std::fs::read_to_string(self.group.token_file(token_name))?;
        self.browser.type_into("login-token", token.trim()).await?;
        self.click("login-submit").await?;
        self.wait_for_element("node").await
    }

    async fn wait_for_query(&self, part: &str) -> Result<()> {
        let script = format!(
            "return location.search.includes({}) || location.search",
            Value::from(part)
        );
        self.wait_until(&format!("the URL has {part}"), &script)
            .await
    }

    /// Clicks the first link or button in `scope` that has this text.
    async fn click_text(&self, scope: &str, text: &str) -> Result<()> {
        let script = format!(
            "const found = [...document.querySelectorAll({})].find(element => element.innerText.replace(/\\s+/g, ' ').includes({}) && element.getAttribute('aria-disabled') !== 'true');
             found?.click(); return !!found",
            Value::from(format!("{scope} :is(a, button)")),
            Value::from(text),
        );
        self.wait_until(&format!("{scope} offers {text}"), &script)
            .await
    }

    /// Waits until a command of the admin prints `expected`.
    async fn wait_for_output(&self, line: &str, expected: &str) -> Result<()> {
        until(
            &format!("`{line}` shows {expected}"),
            3 * TIMEOUT,
            || async {
                let output = self
                    .group
                    .run("admin", &Vec::from_iter(line.split(' ')))
                    .await?;
                Ok(PollResult::ready_if(output.contains(expected), output))
            },
        )
        .await
    }
}
