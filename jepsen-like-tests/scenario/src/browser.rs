//! A real browser, driven by WebDriver (W3C) through chromedriver.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use krakend_test_tools::find_on_path;
use serde_json::{Value, json};

use crate::http::HttpRequest;
use crate::process::ChildProcess;
use crate::wait::{PollResult, until};

/// How many times loading a page is retried when a change of the machine's network interrupts it.
const MAX_NETWORK_CHANGE_RETRIES: usize = 3;
const WEBDRIVER_TIMEOUT: Duration = Duration::from_secs(180);
/// The JSON key of an element reference, defined by the WebDriver standard.
const ELEMENT_KEY: &str = "element-6066-11e4-a52e-4f735466cecf";

/// The paths of Chromium and chromedriver.
#[derive(Clone, Debug)]
pub struct BrowserBinaries {
    pub chromium: PathBuf,
    pub chromedriver: PathBuf,
}

impl BrowserBinaries {
    /// Searches the `PATH` for the binary names that Debian and other distributions use.
    pub fn find() -> Option<Self> {
        let chromium = ["chromium", "chromium-browser", "google-chrome"]
            .iter()
            .find_map(|name| find_on_path(name))?;
        Some(Self {
            chromium,
            chromedriver: find_on_path("chromedriver")?,
        })
    }
}

/// Whether `certutil` is installed, which is needed to make the browser trust a CA.
pub fn has_certutil() -> bool {
    find_on_path("certutil").is_some()
}

/// A browser session with a single page.
#[derive(Debug)]
pub struct Browser {
    driver: SocketAddr,
    session: String,
    process: ChildProcess,
    downloads: PathBuf,
}

impl Browser {
    /// Starts chromedriver and Chromium with an empty profile under `dir`.
    ///
    /// # Errors
    /// Either process fails to start.
    pub async fn start(binaries: &BrowserBinaries, dir: &Path) -> Result<Self> {
        Self::start_with(binaries, dir, &[]).await
    }

    /// Like [`Self::start`], but first trusts the CA in `ca_file` with `certutil`, as a user would be instructed to.
    ///
    /// # Errors
    /// The CA cannot be imported, or a process fails to start.
    pub async fn start_trusting(
        binaries: &BrowserBinaries,
        dir: &Path,
        ca_file: &Path,
    ) -> Result<Self> {
        let home = dir.join("browser-home");
        let database = home.join(".pki/nssdb");
        std::fs::create_dir_all(&database)?;
        let database = format!("sql:{}", database.display());
        let ca_file = ca_file.to_string_lossy();
        let new = ["-N", "-d", &database, "--empty-password"];
        let add = [
            "-A", "-d", &database, "-n", "group", "-t", "C,,", "-i", &ca_file,
        ];
        for arguments in [&new[..], &add[..]] {
            let mut command = std::process::Command::new("certutil");
            let output = command.args(arguments).output().context("certutil")?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "certutil {arguments:?}: {stderr}");
        }
        let home = home.to_string_lossy();
        Self::start_with(binaries, dir, &[("HOME", &home)]).await
    }

    async fn start_with(
        binaries: &BrowserBinaries,
        dir: &Path,
        environment: &[(&str, &str)],
    ) -> Result<Self> {
        let port = crate::ports::reserve_many(1)?[0];
        let profile = dir.join("browser-profile");
        std::fs::create_dir_all(&profile)?;
        let process = ChildProcess::start_with_env(
            "chromedriver",
            &binaries.chromedriver,
            &[&format!("--port={port}")],
            environment,
            &dir.join("browser.log"),
        )?;
        let driver = crate::ports::loopback(port);
        until("chromedriver is ready", WEBDRIVER_TIMEOUT, || async {
            let status = HttpRequest::get("/status")
                .send(driver, WEBDRIVER_TIMEOUT)
                .await?
                .json()?;
            Ok(PollResult::ready_if(
                status["value"]["ready"] == true,
                &status,
            ))
        })
        .await?;
        let downloads = dir.join("downloads");
        let session_request = capabilities(&binaries.chromium, &profile, &downloads);
        let response = HttpRequest::json("POST", "/session", &session_request)
            .send(driver, WEBDRIVER_TIMEOUT)
            .await?
            .ok()
            .context("start chromium")?;
        let session = response.json()?["value"]["sessionId"]
            .as_str()
            .context("no session id from chromedriver")?
            .to_owned();
        Ok(Self {
            driver,
            session,
            process,
            downloads,
        })
    }

    /// Opens a page.
    ///
    /// # Errors
    /// The browser cannot load the page.
    pub async fn open(&self, url: &str) -> Result<()> {
        for _ in 0..MAX_NETWORK_CHANGE_RETRIES {
            match self.post("url", &json!({"url": url})).await {
                // Chromium aborts in-flight requests when a network interface is added or removed.
                Err(error) if format!("{error:#}").contains("ERR_NETWORK_CHANGED") => {}
                opened => return opened.map(drop),
            }
        }
        self.post("url", &json!({"url": url})).await.map(drop)
    }

    /// Runs `script` as a function body in the page, and returns its result.
    ///
    /// # Errors
    /// The script threw an exception.
    pub async fn run_script(&self, script: &str) -> Result<Value> {
        self.post("execute/sync", &json!({"script": script, "args": []}))
            .await
    }

    /// Sends `text` as keystrokes to the field with this `data-testid`.
    ///
    /// # Errors
    /// There is no such field.
    pub async fn type_into(&self, test_id: &str, text: &str) -> Result<()> {
        let element = self.element(test_id).await?;
        self.post(&format!("element/{element}/value"), &json!({"text": text}))
            .await
            .map(drop)
    }

    /// Sends `keys` to the element that has the focus.
    ///
    /// # Errors
    /// The browser rejects the command.
    pub async fn press_keys(&self, keys: &str) -> Result<()> {
        let active = self.get("element/active").await?;
        let element = active[ELEMENT_KEY]
            .as_str()
            .context("no element has the focus")?;
        let path = format!("element/{element}/value");
        self.post(&path, &json!({"text": keys})).await.map(drop)
    }

    /// Directs all further commands to the tab with this index. Tabs are numbered in the order in which they were opened.
    ///
    /// # Errors
    /// There is no such tab.
    pub async fn switch_to_tab(&self, index: usize) -> Result<()> {
        let handle = self.get("window/handles").await?[index].take();
        self.post("window", &json!({"handle": handle}))
            .await
            .map(drop)
    }

    /// Clicks the element with this `data-testid`.
    ///
    /// # Errors
    /// The element does not exist, or another element covers it.
    pub async fn click(&self, test_id: &str) -> Result<()> {
        // The page may re-render the element between the lookup and the click, in which case WebDriver responds with 404.
        until(
            &format!("{test_id} is clicked"),
            WEBDRIVER_TIMEOUT,
            || async {
                let element = self.element(test_id).await?;
                let path = self.path(&format!("element/{element}/click"));
                let response = HttpRequest::json("POST", path, &json!({}));
                let response = response.send(self.driver, WEBDRIVER_TIMEOUT).await?;
                if response.status == 404 {
                    return Ok(PollResult::Pending("the element is stale".into()));
                }
                response.ok().context("WebDriver click")?;
                Ok(PollResult::Ready(()))
            },
        )
        .await
    }

    /// Waits until the element with this `data-testid` has text, and returns the text.
    ///
    /// # Errors
    /// No text appears within `timeout`.
    pub async fn text(&self, test_id: &str, timeout: Duration) -> Result<String> {
        let script = format!(
            "const e = document.querySelector('[data-testid=\"{test_id}\"]'); return e && e.innerText.trim()"
        );
        until(&format!("the page shows {test_id}"), timeout, || async {
            let text = self.run_script(&script).await?;
            Ok(text.as_str().filter(|text| !text.is_empty()).map_or_else(
                || PollResult::Pending(text.to_string()),
                |text| PollResult::Ready(text.to_owned()),
            ))
        })
        .await
    }

    /// Waits for a completed download whose name ends in `suffix`, and returns its path.
    ///
    /// # Errors
    /// No such download completes within `timeout`.
    pub async fn wait_for_download(&self, suffix: &str, timeout: Duration) -> Result<PathBuf> {
        until(&format!("*{suffix} is saved"), timeout, || async {
            // Chromium reserves the final name with an empty file, and then renames the complete download to it.
            for entry in std::fs::read_dir(&self.downloads)? {
                let file = entry?.path();
                let has_content = file.metadata().is_ok_and(|metadata| metadata.len() > 0);
                if has_content && file.to_string_lossy().ends_with(suffix) {
                    return Ok(PollResult::Ready(file));
                }
            }
            Ok(PollResult::Pending("no such file".into()))
        })
        .await
    }

    /// Saves a screenshot of the page.
    ///
    /// # Errors
    /// The screenshot cannot be taken or written.
    pub async fn screenshot(&self, file: &Path) -> Result<()> {
        let response = self.get("screenshot").await?;
        let image = response.as_str().context("no picture in the answer")?;
        let image = base64::engine::general_purpose::STANDARD.decode(image)?;
        std::fs::write(file, image).with_context(|| format!("write {}", file.display()))
    }

    /// Sets the viewport size in CSS pixels and the colour scheme (`light` or `dark`).
    ///
    /// # Errors
    /// The browser rejects the command.
    pub async fn emulate_screen(&self, width: u32, height: u32, scheme: &str) -> Result<()> {
        let phone = width < 600;
        let size = json!({"width": width, "height": height, "deviceScaleFactor": if phone { 2 } else { 1 }, "mobile": phone});
        self.send_devtools_command("Emulation.setDeviceMetricsOverride", size)
            .await?;
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.send_devtools_command("Emulation.setEmulatedMedia", media)
            .await
            .map(drop)
    }

    /// Sets the browser's time zone, such as `Europe/Berlin`. An empty name restores the machine's zone.
    ///
    /// # Errors
    /// The browser rejects the command.
    pub async fn set_time_zone(&self, zone: &str) -> Result<()> {
        let zone = json!({"timezoneId": zone});
        let set = self.send_devtools_command("Emulation.setTimezoneOverride", zone);
        set.await.map(drop)
    }

    /// Runs `script` in every page opened from now on, before the page's own scripts. Returns the key for
    /// [`Self::remove_init_script`].
    ///
    /// # Errors
    /// The browser rejects the command.
    pub async fn add_init_script(&self, script: &str) -> Result<Value> {
        let source = json!({"source": script});
        let added = self.send_devtools_command("Page.addScriptToEvaluateOnNewDocument", source);
        Ok(added.await?["identifier"].take())
    }

    /// Removes a script added by [`Self::add_init_script`].
    ///
    /// # Errors
    /// The browser rejects the command.
    pub async fn remove_init_script(&self, key: Value) -> Result<()> {
        let key = json!({"identifier": key});
        let removed = self.send_devtools_command("Page.removeScriptToEvaluateOnNewDocument", key);
        removed.await.map(drop)
    }

    /// Clears the browser's HTTP cache.
    ///
    /// # Errors
    /// The browser rejects the command.
    pub async fn clear_cache(&self) -> Result<()> {
        self.send_devtools_command("Network.clearBrowserCache", json!({}))
            .await
            .map(drop)
    }

    /// Stops the browser and chromedriver.
    pub async fn quit(mut self) {
        let request =
            HttpRequest::get(format!("/session/{}", self.session)).with_body("DELETE", "{}".into());
        // Errors are ignored, because the browser may have exited already.
        let _ = request.send(self.driver, WEBDRIVER_TIMEOUT).await;
        let _ = self.process.terminate();
        let _ = self.process.wait(Duration::from_secs(5)).await;
    }

    async fn send_devtools_command(&self, command: &str, parameters: Value) -> Result<Value> {
        self.post(
            "goog/cdp/execute",
            &json!({"cmd": command, "params": parameters}),
        )
        .await
    }

    async fn element(&self, test_id: &str) -> Result<String> {
        let request =
            json!({"using": "css selector", "value": format!("[data-testid=\"{test_id}\"]")});
        let response = self.post("element", &request).await?;
        Ok(response[ELEMENT_KEY]
            .as_str()
            .with_context(|| format!("no element {test_id}"))?
            .to_owned())
    }

    async fn get(&self, command: &str) -> Result<Value> {
        let request = HttpRequest::get(self.path(command));
        let response = request.send(self.driver, WEBDRIVER_TIMEOUT).await?;
        Ok(response.ok()?.json()?["value"].take())
    }

    async fn post(&self, command: &str, body: &Value) -> Result<Value> {
        let response = HttpRequest::json("POST", self.path(command), body)
            .send(self.driver, WEBDRIVER_TIMEOUT)
            .await?;
        Ok(response
            .ok()
            .with_context(|| format!("WebDriver {command}"))?
            .json()?["value"]
            .take())
    }

    fn path(&self, command: &str) -> String {
        format!("/session/{}/{command}", self.session)
    }
}

fn capabilities(chromium: &Path, profile: &Path, downloads: &Path) -> Value {
    let flags = json!([
        "--headless=new",
        // Chromium does not run as root without this flag. It only loads our own page.
        "--no-sandbox",
        "--disable-gpu",
        // Without a GPU, a spinner makes the browser paint every frame on the CPU.
        "--force-prefers-reduced-motion",
        // The address bar's pop-ups are web pages, which take two thirds of the CPU time of a start.
        "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,PreloadTopChromeWebUI",
        "--disable-quic",
        "--disable-dev-shm-usage",
        "--no-first-run",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        format!("--user-data-dir={}", profile.display()),
    ]);
    json!({"capabilities": {"alwaysMatch": {
        "browserName": "chrome",
        // The timeouts are generous, so that a busy machine does not fail a test.
        "timeouts": {"script": 150_000, "pageLoad": 150_000},
        "goog:chromeOptions": {"binary": chromium, "args": flags, "prefs": {"download.default_directory": downloads}},
    }}})
}
