//! A browser signs in at a real provider, with the callback on another manager and a failover during the session.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::browser::Browser;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports;
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::command;
use crate::page::{DashboardPage, screenshot_dir};
use crate::{common, page};

/// The manager whose address the provider knows. The sign-in begins at the first.
const CALLBACK_MANAGER: usize = 1;

struct Provider {
    /// On another loopback address than the managers, so that the browser treats it as another site.
    address: SocketAddr,
    issuer: String,
    _process: ChildProcess,
}

fn provider_address() -> SocketAddr {
    ([127, 0, 0, 2], ports::reserve()).into()
}

fn callback_url(group: &ManagerGroup) -> String {
    format!(
        "http://{}/v1/sign-in/callback",
        group.http(CALLBACK_MANAGER)
    )
}

fn start_oidc_provider(group: &ManagerGroup, npm_tools: &Path) -> Result<Provider> {
    let dir = group.dir.path();
    let script = dir.join("provider.mjs");
    std::fs::write(&script, include_str!("dashboard_sign_in/provider.mjs"))?;
    std::os::unix::fs::symlink(npm_tools.join("node_modules"), dir.join("node_modules"))?;
    let address = provider_address();
    let issuer = format!("http://{address}");
    let arguments = [
        &script.to_string_lossy(),
        issuer.as_str(),
        &callback_url(group),
    ];
    let process = ChildProcess::start(
        "oidc-provider",
        Path::new("node"),
        &arguments,
        &dir.join("provider.log"),
    )?;
    Ok(Provider {
        address,
        issuer,
        _process: process,
    })
}

fn start_keycloak(group: &ManagerGroup, archive: &str) -> Result<Provider> {
    let home = group.dir.path().join("keycloak");
    std::fs::create_dir_all(home.join("data/import"))?;
    let mut tar = std::process::Command::new("tar");
    ensure!(
        tar.args(["--strip-components=1", "-xzf", archive])
            .current_dir(&home)
            .status()?
            .success()
    );
    let groups = json!({
        "name": "groups", "protocol": "openid-connect", "protocolMapper": "oidc-group-membership-mapper",
        "config": {"claim.name": "groups", "full.path": "false", "id.token.claim": "true"},
    });
    let realm = json!({
        "realm": "acme", "enabled": true, "groups": [{"name": "orders"}],
        "clients": [{
            "clientId": "gateways", "secret": "s3cret", "redirectUris": [callback_url(group)], "protocolMappers": [groups],
            "attributes": {"pkce.code.challenge.method": "S256"},
        }],
        "users": [{
            "username": "maria", "enabled": true, "email": "maria@example.com", "firstName": "Maria", "lastName": "Example",
            "credentials": [{"type": "password", "value": "password"}], "groups": ["/orders"],
        }],
    });
    std::fs::write(home.join("data/import/acme-realm.json"), realm.to_string())?;
    let address = provider_address();
    let host = format!("--http-host={}", address.ip());
    let port = format!("--http-port={}", address.port());
    let arguments = ["start-dev", "--import-realm", &host, &port];
    let process = ChildProcess::start(
        "keycloak",
        &home.join("bin/kc.sh"),
        &arguments,
        &home.join("keycloak.log"),
    )?;
    Ok(Provider {
        address,
        issuer: format!("http://{address}/realms/acme"),
        _process: process,
    })
}

async fn register(group: &ManagerGroup, provider: &Provider) -> Result<()> {
    let path = provider
        .issuer
        .replace(&format!("http://{}", provider.address), "");
    let discovery = HttpRequest::get(format!("{path}/.well-known/openid-configuration"));
    until("the provider is up", 10 * TIMEOUT, || async {
        discovery
            .send(provider.address, TIMEOUT)
            .await?
            .ok()
            .map(PollResult::Ready)
    })
    .await?;
    group.wait_for_newest_level().await?;
    let company = json!({
        "issuer": provider.issuer, "client_id": "gateways", "client_secret": "s3cret", "dashboard_urls": [callback_url(group)],
    });
    let installation = json!({
        "fleets": {"shop": {}},
        "sign_in_providers": {"company": company},
        "sign_in_rules": {"platform": {"provider": "company", "claims": {"groups": "platform"}, "role": "admin"}},
    });
    group.put("/v1/installation", &installation).await
}

/// Signs in without a matching rule, and then again with one.
async fn sign_in(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    let begin = async || {
        page.browser
            .open(&format!("{}/nodes", page.base_url))
            .await?;
        page.click("sign-in-company").await
    };
    page.browser.emulate_screen(1440, 900, "light").await?;
    begin().await?;
    let submit = "const field = id => document.getElementById(id);
        if (!field('kc-login')) return location.href;
        field('username').value = 'maria'; field('password').value = 'password'; field('kc-login').click(); return true";
    page.wait_until("the provider asks for a password", submit)
        .await?;
    page.wait_for_text("sign-in-failure", "`groups` is orders")
        .await?;
    page.screenshot_and_audit(dir, "sign-in-refused").await?;

    let rule = json!({"provider": "company", "claims": {"groups": "orders"}, "role": "operator", "fleets": ["shop"]});
    page.group.put("/v1/sign-in/rules/orders", &rule).await?;
    begin().await?;
    page.wait_for_text("page-title", "Nodes").await?;
    let address = page
        .browser
        .run_script("return location.host + location.search")
        .await?;
    ensure!(
        address == format!("{}?fleet=shop", page.group.http(CALLBACK_MANAGER)),
        "{address}"
    );
    Ok(())
}

async fn confirm_login(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    let mut login = tokio::process::Command::from(command(page.group, &["login", "-o", "json"])?);
    let mut login = login.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(login.stdout.take().context("its output")?).lines();
    let prompt: Value = serde_json::from_str(&lines.next_line().await?.context("a prompt")?)?;
    page.browser
        .open(prompt["url"].as_str().context("a link")?)
        .await?;
    page.wait_for_element("login-code").await?;
    page.screenshot_and_audit(dir, "confirm-login").await?;
    page.browser
        .type_into("login-code", prompt["code"].as_str().context("a code")?)
        .await?;
    page.click("login-confirm").await?;
    page.wait_for_text("login-confirmed", "is signed in")
        .await?;
    let session = lines.next_line().await?.context("a session")?;
    ensure!(session.contains(r#""name":"maria""#), "{session}");
    Ok(())
}

async fn publish(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/configuration/editor", "Configuration").await?;
    let backend = json!([{"url_pattern": "/b", "host": ["http://127.0.0.1:19"]}]);
    page.paste_draft(
        &json!({"version": 3, "endpoints": [{"endpoint": "/a", "backend": backend}]}).to_string(),
    )
    .await?;
    page.click("publish").await?;
    page.click("confirm").await?;
    page.wait_for_text("toast", "v1 is published").await?;
    let versions = page.api("/v1/fleets/shop/versions").await?;
    ensure!(versions["versions"][0]["author"] == "maria", "{versions}");
    Ok(())
}

async fn run_session(
    browser: &Browser,
    group: &mut ManagerGroup,
    provider: Provider,
) -> Result<()> {
    let dir = screenshot_dir()?;
    register(group, &provider).await?;
    let mut page = DashboardPage::new(browser, group, 0);
    page.axe = page::load_axe()?;
    sign_in(&page, &dir).await?;
    confirm_login(&page, &dir).await?;
    page.assert_accessible()?;

    // The session needs neither its provider nor its manager.
    drop(provider);
    let first = group.http(CALLBACK_MANAGER);
    group.kill(CALLBACK_MANAGER).await?;
    let page = DashboardPage::new(browser, group, 0);
    let has_moved = format!(
        "return location.host !== '{first}' && !!document.querySelector('[data-testid=sign-out]')"
    );
    page.wait_until("the page is signed in at another manager", &has_moved)
        .await?;
    group.leader().await?;
    publish(&page).await?;
    page.sign_out().await?;
    let remaining = group.get(0, "/v1/tokens?exchanged=true").await?;
    ensure!(
        remaining["tokens"].as_array().map(Vec::len) == Some(1),
        "only the command line stays: {remaining}"
    );
    Ok(())
}

async fn assert_signs_in(
    start_provider: impl FnOnce(&ManagerGroup) -> Result<Provider>,
) -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let mut group = ManagerGroup::start(3).await?;
    let provider = start_provider(&group)?;
    let browser = Browser::start(&binaries, group.dir.path()).await?;
    let result = run_session(&browser, &mut group, provider).await;
    if result.is_err() {
        let _ = browser
            .screenshot(&screenshot_dir()?.join("failure-sign-in.png"))
            .await;
    }
    browser.quit().await;
    result
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_signs_in_at_oidc_provider_and_keeps_the_session_through_a_failover() -> Result<()>
{
    let Some(npm_tools) = common::npm_tools() else {
        return Ok(());
    };
    assert_signs_in(|group| start_oidc_provider(group, &npm_tools)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "`cargo xtask e2e sign-in` fetches Keycloak and runs this"]
async fn a_person_signs_in_at_keycloak_and_keeps_the_session_through_a_failover() -> Result<()> {
    let archive = std::env::var("KEYCLOAK_ARCHIVE").context("KEYCLOAK_ARCHIVE")?;
    assert_signs_in(|group| start_keycloak(group, &archive)).await
}
