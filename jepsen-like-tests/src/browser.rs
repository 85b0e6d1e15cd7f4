//! A real browser, driven by WebDriver (W3C) through chromedriver.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use serde_json::{Value, json};

use crate::http::HttpRequest;
use crate::process::ChildProcess;
use crate::wait::{PollResult, until};

/// So often a page is opened again when the machine's network changes meanwhile.
const MAX_NETWORK_CHANGE_RETRIES: usize = 3;
const WEBDRIVER_TIMEOUT: Duration = Duration::from_secs(180);
/// The key of an element's reference, fixed by the standard.
const ELEMENT_KEY: &str = "element-6066-11e4-a52e-4f735466cecf";

/// Chromium and chromedriver.
#[derive(Clone, Debug)]
pub struct BrowserBinaries {
    pub chromium: PathBuf,
    pub chromedriver: PathBuf,
}

impl BrowserBinaries {
    /// On the `PATH`, under the names that Debian and others give them.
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

/// Whether an authority can be trusted for a browser.
pub fn has_certutil() -> bool {
    find_on_path("certutil").is_some()
}

fn find_on_path(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|dir| dir.join(name))
        .find(|path| path.is_file())
}

/// One browser with one page.
#[derive(Debug)]
pub struct Browser {
    driver: SocketAddr,
    session: String,
    process: ChildProcess,
    downloads: PathBuf,
}

impl Browser {
    /// Starts both programs with an empty profile below `dir`.
    ///
    /// # Errors
    /// One of them does not start.
    pub async fn start(binaries: &BrowserBinaries, dir: &Path) -> Result<Self> {
        Self::start_with(binaries, dir, &[]).await
    }

    /// The same for a user who trusts the authority in `ca_file`, as one who was told to would: by `certutil`.
    ///
    /// # Errors
    /// The authority is not taken, or a program does not start.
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
            Ok(if status["value"]["ready"] == true {
                PollResult::Ready(())
            } else {
                PollResult::Pending(status.to_string())
            })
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
    /// The browser says why not.
    pub async fn open(&self, url: &str) -> Result<()> {
        for _ in 0..MAX_NETWORK_CHANGE_RETRIES {
            match self.post("url", &json!({"url": url})).await {
                // Chromium gives up what is on its way when the machine gets or loses an interface.
                Err(error) if format!("{error:#}").contains("ERR_NETWORK_CHANGED") => {}
                opened => return opened.map(drop),
            }
        }
        self.post("url", &json!({"url": url})).await.map(drop)
    }

    /// Runs the body of a function in the page; its return value.
    ///
    /// # Errors
    /// What the script threw.
    pub async fn run_script(&self, script: &str) -> Result<Value> {
        self.post("execute/sync", &json!({"script": script, "args": []}))
            .await
    }

    /// Types into the field with this `data-testid`, as keys.
    ///
    /// # Errors
    /// There is no such field.
    pub async fn type_into(&self, test_id: &str, text: &str) -> Result<()> {
        let element = self.element(test_id).await?;
        self.post(&format!("element/{element}/value"), &json!({"text": text}))
            .await
            .map(drop)
    }

    /// Clicks on what has this `data-testid`.
    ///
    /// # Errors
    /// There is no such thing, or something lies over it.
    pub async fn click(&self, test_id: &str) -> Result<()> {
        // The page may render the element anew between the lookup and the click, which WebDriver answers with 404.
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

    /// The text of what has this `data-testid`, once it is there.
    ///
    /// # Errors
    /// Not within `limit`.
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

    /// The file that the page saves, by the end of its name, once it is whole.
    ///
    /// # Errors
    /// Not within `limit`.
    pub async fn wait_for_download(&self, suffix: &str, timeout: Duration) -> Result<PathBuf> {
        until(&format!("*{suffix} is saved"), timeout, || async {
            // The browser gives a file its name at the end.
            for entry in std::fs::read_dir(&self.downloads)? {
                let file = entry?.path();
                if file.to_string_lossy().ends_with(suffix) {
                    return Ok(PollResult::Ready(file));
                }
            }
            Ok(PollResult::Pending("no such file".into()))
        })
        .await
    }

    /// Keeps a picture of the page.
    ///
    /// # Errors
    /// It cannot be taken or written.
    pub async fn screenshot(&self, file: &Path) -> Result<()> {
        let response = HttpRequest::get(self.path("screenshot"))
            .send(self.driver, WEBDRIVER_TIMEOUT)
            .await?
            .ok()?
            .json()?;
        let image = response["value"]
            .as_str()
            .context("no picture in the answer")?;
        let image = base64::engine::general_purpose::STANDARD.decode(image)?;
        std::fs::write(file, image).with_context(|| format!("write {}", file.display()))
    }

    /// Sets size in CSS pixels and colour scheme (`light` or `dark`).
    ///
    /// # Errors
    /// The browser refuses.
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

    /// Sets the reader's zone by its name, such as `Europe/Berlin`; empty for the machine's own.
    ///
    /// # Errors
    /// The browser refuses.
    pub async fn set_time_zone(&self, zone: &str) -> Result<()> {
        let zone = json!({"timezoneId": zone});
        let set = self.send_devtools_command("Emulation.setTimezoneOverride", zone);
        set.await.map(drop)
    }

    /// Runs a script in each page that is opened from now on, before the page's own. The key takes it back.
    ///
    /// # Errors
    /// The browser refuses.
    pub async fn add_init_script(&self, script: &str) -> Result<Value> {
        let source = json!({"source": script});
        let added = self.send_devtools_command("Page.addScriptToEvaluateOnNewDocument", source);
        Ok(added.await?["identifier"].take())
    }

    /// Takes such a script back.
    ///
    /// # Errors
    /// The browser refuses.
    pub async fn remove_init_script(&self, key: Value) -> Result<()> {
        let key = json!({"identifier": key});
        let removed = self.send_devtools_command("Page.removeScriptToEvaluateOnNewDocument", key);
        removed.await.map(drop)
    }

    /// Forgets what it has loaded.
    ///
    /// # Errors
    /// The browser refuses.
    pub async fn clear_cache(&self) -> Result<()> {
        self.send_devtools_command("Network.clearBrowserCache", json!({}))
            .await
            .map(drop)
    }

    /// Ends browser and driver.
    pub async fn quit(mut self) {
        let request =
            HttpRequest::get(format!("/session/{}", self.session)).with_body("DELETE", "{}".into());
        // A browser that is already gone is as good.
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
        // Without it Chromium refuses to run as root; the page is our own.
        "--no-sandbox",
        "--disable-gpu",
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
        // A busy machine is no failure.
        "timeouts": {"script": 150_000, "pageLoad": 150_000},
        "goog:chromeOptions": {"binary": chromium, "args": flags, "prefs": {"download.default_directory": downloads}},
    }}})
}
