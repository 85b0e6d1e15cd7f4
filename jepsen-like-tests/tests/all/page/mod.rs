//! A page object that drives the dashboard in a real browser.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::browser::{Browser, BrowserBinaries};
use jepsen_like_tests::wait::{PollResult, until};
use parking_lot::Mutex;
use serde_json::Value;

use crate::common;
use crate::group::{ManagerGroup, TIMEOUT};

/// The file name suffix, width and height of each screenshot size.
pub const VIEWPORTS: [(&str, u32, u32); 2] = [("", 1280, 800), ("-phone", 390, 844)];

/// `G` is the installation that serves it.
pub struct DashboardPage<'a, G = ManagerGroup> {
    pub browser: &'a Browser,
    pub base_url: String,
    pub group: &'a G,
    /// The source code of axe-core, if it is installed.
    pub axe: Option<String>,
    /// Accessibility and layout violations so far. They are collected so that one run reports all of them.
    violations: Mutex<Vec<String>>,
}

/// Finds Chromium and its driver. Reports the test as skipped if either is missing.
pub fn find_browser() -> Option<BrowserBinaries> {
    let found = BrowserBinaries::find();
    if found.is_none() {
        common::skip(
            "chromium or chromedriver is not on the PATH (Debian: apt-get install chromium chromium-driver)",
        );
    }
    found
}

/// Loads axe-core, which `cargo xtask setup` installs into the user's cache.
pub fn load_axe() -> Result<Option<String>> {
    let file = common::npm_tools().map(|dir| dir.join("node_modules/axe-core/axe.min.js"));
    Ok(file.map(std::fs::read_to_string).transpose()?)
}

/// Creates and returns the directory for screenshots.
pub fn screenshot_dir() -> Result<PathBuf> {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("dashboard");
    std::fs::create_dir_all(&dir)?;
    Ok(dir)
}

/// Describes the elements that overflow the right edge of `#sheet`, except those that scroll on their own.
const OVERFLOW_SCRIPT: &str = "const sheet = document.querySelector('#sheet'); if (!sheet || sheet.scrollWidth <= sheet.clientWidth) return ''; const edge = sheet.getBoundingClientRect().right + 1; return sheet.scrollWidth + ' of ' + sheet.clientWidth + ': ' + [...sheet.querySelectorAll('*')].filter(e => e.getBoundingClientRect().right > edge).slice(0, 8).map(e => e.tagName + '.' + (e.getAttribute('class') ?? '')).join(' ')";

impl<'a> DashboardPage<'a> {
    pub fn new(browser: &'a Browser, group: &'a ManagerGroup, index: usize) -> Self {
        Self::at(
            browser,
            group,
            format!("{}://{}", group.scheme, group.http(index)),
        )
    }

    pub async fn api(&self, path: &str) -> Result<Value> {
        self.group.get(0, path).await
    }

    /// Opens the nodes page and signs in with the admin token.
    pub async fn sign_in(&self) -> Result<()> {
        self.sign_in_with(&self.group.token).await
    }
}

impl<'a, G> DashboardPage<'a, G> {
    pub fn at(browser: &'a Browser, group: &'a G, base_url: String) -> Self {
        Self {
            browser,
            base_url,
            group,
            axe: None,
            violations: Mutex::default(),
        }
    }

    pub async fn open(&self, path: &str, title: &str) -> Result<()> {
        self.browser
            .open(&format!("{}{path}", self.base_url))
            .await?;
        self.wait_for_text("page-title", title).await
    }

    pub async fn wait_for_text(&self, test_id: &str, expected: &str) -> Result<()> {
        until(
            &format!("{test_id} shows {expected:?}"),
            TIMEOUT,
            || async {
                let text = self.browser.text(test_id, Duration::from_secs(20)).await?;
                Ok(PollResult::ready_if(text.contains(expected), text))
            },
        )
        .await
    }

    /// Waits for a script to return true.
    pub async fn wait_until(&self, description: &str, script: &str) -> Result<()> {
        until(description, TIMEOUT, || async {
            let result = self.browser.run_script(script).await?;
            Ok(PollResult::ready_if(result == true, &result))
        })
        .await
    }

    /// Waits until the texts of the elements matching `selector`, joined by `|`, match the regular expression `pattern`.
    pub async fn wait_for_match(&self, selector: &str, pattern: &str) -> Result<()> {
        let (find, expected) = (Value::from(selector), Value::from(pattern));
        let script = format!(
            "const text = [...document.querySelectorAll({find})].map(e => e.innerText.trim().replace(/\\s+/g, ' ')).join('|'); return new RegExp({expected}).test(text) || text"
        );
        self.wait_until(&format!("{selector} says {pattern}"), &script)
            .await
    }

    /// Waits until the page has an element with this `data-testid`.
    pub async fn wait_for_element(&self, test_id: &str) -> Result<()> {
        let script = format!("return !!document.querySelector('[data-testid=\"{test_id}\"]')");
        self.wait_until(&format!("{test_id} is there"), &script)
            .await
    }

    /// Waits until nothing is loading.
    pub async fn wait_until_loaded(&self) -> Result<()> {
        self.wait_until(
            "nothing is loading",
            "return document.querySelectorAll('.waiting, [aria-busy=true]').length === 0",
        )
        .await
    }

    /// Clicks the element once it exists and is enabled. WebDriver also reports success if the
    /// element moved or was disabled just before the click, so a click that missed is repeated.
    pub async fn click(&self, test_id: &str) -> Result<()> {
        let watch_click = format!(
            "const selector = '[data-testid=\"{test_id}\"]';
            const isEnabled = element => !!element && !element.disabled && element.getAttribute('aria-disabled') !== 'true';
            if (!isEnabled(document.querySelector(selector))) return false;
            window.isClickPending = true;
            const record = event => window.isClickPending = !isEnabled(event.target.closest(selector));
            document.addEventListener('click', record, {{capture: true, once: true}});
            return true"
        );
        until(&format!("{test_id} is clicked"), TIMEOUT, || async {
            if self.browser.run_script(&watch_click).await? != true {
                return Ok(PollResult::Pending("it is missing or disabled".into()));
            }
            self.browser.click(test_id).await?;
            // A click that loads another page takes the variable with it.
            let has_missed = self.browser.run_script("return window.isClickPending");
            if has_missed.await.is_ok_and(|is_pending| is_pending == true) {
                eprintln!("a click missed {test_id}");
                return Ok(PollResult::Pending("the click missed it".into()));
            }
            Ok(PollResult::Ready(()))
        })
        .await
    }

    /// Puts text into a field at once, as a paste does.
    pub async fn paste(&self, test_id: &str, text: &str) -> Result<()> {
        let text = Value::from(text);
        let script = format!(
            "const e = document.querySelector('[data-testid=\"{test_id}\"]'); e.value = {text}; e.dispatchEvent(new Event('input', {{bubbles: true}})); return true"
        );
        self.browser.run_script(&script).await.map(drop)
    }

    /// Waits until the visible part of the draft's text contains `part`.
    pub async fn wait_for_editor_text(&self, part: &str) -> Result<()> {
        let part = Value::from(part);
        let script = format!(
            "const e = document.querySelector('[data-testid=editor]'); return !!e && (e.value ?? e.innerText).includes({part})"
        );
        self.wait_until(&format!("the editor has {part}"), &script)
            .await
    }

    /// Waits for the editor, which is CodeMirror or a text area, and replaces the draft's text.
    pub async fn paste_draft(&self, text: &str) -> Result<()> {
        self.wait_for_editor_text("").await?;
        let text = Value::from(text);
        let script = format!(
            "const e = document.querySelector('[data-testid=editor]');
             if (e.tagName === 'TEXTAREA') {{ e.value = {text}; return e.dispatchEvent(new Event('input', {{bubbles: true}})) }}
             const clipboardData = new DataTransfer(); clipboardData.setData('text/plain', {text}); e.focus();
             e.dispatchEvent(new KeyboardEvent('keydown', {{key: 'a', ctrlKey: true}}));
             return e.dispatchEvent(new ClipboardEvent('paste', {{clipboardData}}))"
        );
        self.browser.run_script(&script).await.map(drop)
    }

    /// Opens the nodes page and signs in with `token`. The browser must be signed out.
    pub async fn sign_in_with(&self, token: &str) -> Result<()> {
        self.browser.emulate_screen(1440, 900, "light").await?;
        self.browser
            .open(&format!("{}/nodes", self.base_url))
            .await?;
        self.wait_until(
            "the login page is there",
            "return !!document.querySelector('[data-testid=\"login-token\"]')",
        )
        .await?;
        self.browser.type_into("login-token", token).await?;
        self.browser.click("login-submit").await?;
        // After sign-in, the originally requested page opens.
        self.wait_for_text("page-title", "Nodes").await
    }

    pub async fn sign_out(&self) -> Result<()> {
        self.click("sign-out").await?;
        self.wait_until(
            "the login page is there",
            "return !!document.querySelector('[data-testid=\"login-token\"]')",
        )
        .await
    }

    /// Takes screenshots in both themes at desktop and phone size. Checks each for horizontal overflow and runs axe-core on it.
    pub async fn screenshot_and_audit(&self, dir: &Path, name: &str) -> Result<()> {
        for (size, width, height) in VIEWPORTS {
            for scheme in ["light", "dark"] {
                self.settle(width, height, scheme).await?;
                let excess_width = self
                    .browser
                    .run_script("return document.documentElement.scrollWidth - document.documentElement.clientWidth")
                    .await?;
                ensure!(
                    excess_width.as_i64().unwrap_or(1) <= 0,
                    "{name} is {excess_width} pixels too wide at {width}"
                );
                let overflow = self.browser.run_script(OVERFLOW_SCRIPT).await?;
                if overflow.as_str() != Some("") {
                    // Report the overflow at the end with axe-core's violations, so that one run covers all pages.
                    let line = format!("{name}{size}-{scheme}: scrolls sideways: {overflow}");
                    eprintln!("{line}");
                    let mut violations = self.violations.lock();
                    violations.push(line);
                }
                let file = dir.join(format!("{name}{size}-{scheme}.png"));
                // Screenshots are for people, so CI saves their time.
                if std::env::var_os("KRAKEND_NO_SCREENSHOTS").is_none() {
                    self.browser.screenshot(&file).await?;
                }
                self.audit_accessibility(&format!("{name}{size}-{scheme}"))
                    .await?;
            }
        }
        self.browser.emulate_screen(1440, 900, "light").await
    }

    /// Takes one screenshot of the current page at this size and colour scheme.
    pub async fn screenshot(
        &self,
        file: &Path,
        (width, height): (u32, u32),
        scheme: &str,
    ) -> Result<()> {
        self.settle(width, height, scheme).await?;
        self.browser.screenshot(file).await
    }

    async fn settle(&self, width: u32, height: u32, scheme: &str) -> Result<()> {
        self.browser.emulate_screen(width, height, scheme).await?;
        // Wait for two frames and for opening animations to finish.
        self.browser
            .run_script("return new Promise(done => requestAnimationFrame(() => requestAnimationFrame(() => setTimeout(() => done(true), 150))))")
            .await
            .map(drop)
    }

    /// Runs axe-core on the current page and records its violations.
    async fn audit_accessibility(&self, name: &str) -> Result<()> {
        let Some(axe) = &self.axe else { return Ok(()) };
        if self.browser.run_script("return typeof axe").await? != "object" {
            self.browser
                .run_script(&format!("{axe}; return true"))
                .await
                .context("load axe-core")?;
        }
        let found = self
            .browser
            .run_script(
                "return axe.run(document, {resultTypes: ['violations']}).then(r => r.violations
                    .map(v => v.id + ': ' + v.help + ' at ' + v.nodes.slice(0, 4).map(n => n.target.join(' ') + ' ' + n.html.slice(0, 160) + ' (' + n.failureSummary.replace(/\\s+/g, ' ').slice(0, 260) + ')').join('; ')))",
            )
            .await
            .context("run axe-core")?;
        let found = found.as_array().context("axe-core's answer")?;
        let lines = found.iter().filter_map(Value::as_str);
        let lines = lines.map(|line| format!("{name}: {line}"));
        let lines = lines.inspect(|line| eprintln!("{line}"));
        let mut violations = self.violations.lock();
        violations.extend(lines);
        Ok(())
    }

    /// Fails if any audited page overflowed or had an axe-core violation.
    pub fn assert_accessible(&self) -> Result<()> {
        let violations = self.violations.lock();
        ensure!(
            violations.is_empty(),
            "axe-core:\n{}",
            violations.join("\n")
        );
        Ok(())
    }
}
