//! `login`, `logout` and `whoami`.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use http::StatusCode;
use krakend_api as api;
use krakend_log::print_stderr;
use krakend_settings::parse_duration;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{
    client::{ApiClient, ApiRequest, UnreachableError, delete},
    credentials::Credentials,
    logins::{Login, Logins},
    options::ClientOptions,
    output::{EXIT_TIMEOUT, ExitCodeError, OutputFormat},
    profile::{ConnectionSettings, TokenSource},
    response_error::has_status,
    tables::{format_labelled, variant_name},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub struct LoginArgs {
    /// How long to wait for the confirmation
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    timeout: u64,
}

impl LoginArgs {
    pub async fn run(self, options: &ClientOptions) -> anyhow::Result<()> {
        let settings = ConnectionSettings::load(options)?;
        let client = ApiClient::with_credentials(&settings, Credentials::None)?;
        let sign_in: api::SignInOptions = match client.get("/v1/sign-in").await {
            Err(error) if has_status(&error, StatusCode::NOT_FOUND) => {
                bail!("this manager has no sign-in: upgrade the managers, or use --token-file")
            }
            options => options?,
        };
        // Only the token's digest leaves this machine until it is confirmed.
        let token = format!("kcm_{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
        let sha256: [u8; 32] = Sha256::digest(&token).into();
        let key = hex::encode(sha256);
        let dashboard = sign_in
            .dashboard_url
            .as_deref()
            .unwrap_or(client.preferred_server());
        let url = format!("{}/login/{key}", dashboard.trim_end_matches('/'));
        let code = api::LoginConfirmation::code_for(&sha256);
        options.output.print_item(&json!({ "url": url, "code": code }), |_| {
            format!("Open this page in a browser, on any machine:\n\n  {url}\n\nThen enter the code {code}\n")
        })?;
        wait_for_confirmation(&client, &key, Duration::from_secs(self.timeout)).await?;
        let mut logins = Logins::load();
        logins.add(Login {
            servers: settings.servers.clone(),
            token: token.clone(),
            ca_file: settings
                .ca_file
                .as_deref()
                .map(std::path::absolute)
                .transpose()?,
        });
        logins.save()?;
        let has_other_token = !matches!(settings.token, None | Some(TokenSource::Login(_)));
        if has_other_token && options.output == OutputFormat::Table {
            print_stderr!(
                "note: a flag, variable or profile names another token, which commands use instead of this login"
            );
        }
        let client = ApiClient::with_credentials(&settings, Credentials::Token(token))?;
        let session: api::Session = client.get("/v1/session").await?;
        options.output.print_item(&session, format_session)
    }
}

async fn wait_for_confirmation(
    client: &ApiClient,
    key: &str,
    timeout: Duration,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        let request = ApiRequest {
            path: format!("/v1/sign-in/logins/{key}"),
            ..ApiRequest::default()
        };
        match client.request(request).await {
            Ok(_) => return Ok(()),
            Err(error)
                if has_status(&error, StatusCode::NOT_FOUND) || error.is::<UnreachableError>() => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(ExitCodeError::with_code(
        EXIT_TIMEOUT,
        "nobody has confirmed the login: run `login` again",
    ))
}

pub async fn logout(options: &ClientOptions) -> anyhow::Result<()> {
    let settings = ConnectionSettings::load(options)?;
    let mut logins = Logins::load();
    let Some(login) = logins.find(Some(&settings.servers)).cloned() else {
        return options
            .output
            .print_confirmation("log-out", "", "not signed in");
    };
    logins.remove(&settings.servers);
    logins.save()?;
    let client = ApiClient::with_credentials(&settings, Credentials::Token(login.token))?;
    let revoked = delete(&client, "/v1/session").await;
    revoked.context("the token is removed from this machine, but stays valid until it expires")?;
    options
        .output
        .print_confirmation("log-out", client.preferred_server(), "signed out")
}

pub async fn whoami(client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
    output.print(&client.get("/v1/session").await?, format_session)
}

fn format_session(session: &api::Session) -> String {
    let mut rows = vec![("Name", session.name.clone())];
    match api::ScopedGrant::beyond_one_role(&session.grants) {
        Some(grants) => rows.extend(grants.into_iter().map(|grant| ("Grant", grant))),
        None => rows.extend(role_rows(session)),
    }
    rows.extend(session.account.clone().map(|account| ("Account", account)));
    if !session.sign_in_rules.is_empty() {
        rows.push(("Rules", session.sign_in_rules.join(", ")));
    }
    rows.push((
        "Expires",
        session.expires_at.clone().unwrap_or_else(|| "never".into()),
    ));
    format_labelled(rows)
}

fn role_rows(session: &api::Session) -> Vec<(&'static str, String)> {
    let mut rows = vec![match session.grant {
        Some(grant) => ("Grant", variant_name(grant)),
        None => ("Role", variant_name(session.role)),
    }];
    if !session.teams.is_empty() {
        rows.push(("Teams", session.teams.join(", ")));
    }
    if session.fleets.is_empty() {
        rows.push(("Fleets", "all".into()));
    } else {
        rows.push(("Fleets", session.fleets.join(", ")));
    }
    rows
}
