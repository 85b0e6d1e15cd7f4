//! `config try`: sends one request through a draft on a node.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, bail, ensure};
use krakend_api as api;
use krakend_format as format;

use super::{files::read_limited_text, removed_endpoints::can_prompt, source::ConfigSourceArgs};
use crate::{
    api_path::fleet_path,
    client::{ApiClient, ApiRequest},
    output::{EXIT_REFUSED, EXIT_USAGE, ExitCodeError, OutputFormat},
};

/// A node may start a KrakenD first, and then waits up to 30 s for the response.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(70);

#[derive(clap::Args)]
pub struct TryArgs {
    /// Configuration file or directory; `-` reads standard input
    file: PathBuf,
    /// The request, such as 'GET /orders/7?full=true'; a path alone is a GET
    request: String,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    pub fleet: String,
    /// The file has only this team's endpoints
    #[arg(long)]
    team: Option<String>,
    /// A request header, or @FILE with one on each line, which keeps a token out of the arguments; can be repeated
    #[arg(short = 'H', long, value_name = "NAME: VALUE")]
    header: Vec<String>,
    /// The request's body, or @FILE
    #[arg(short, long, value_name = "TEXT")]
    data: Option<String>,
    /// Name of the node to use [default: any]
    #[arg(long)]
    node: Option<String>,
    /// Send a method that can change a backend's data without asking
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    reading: ConfigSourceArgs,
}

impl TryArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let mut trial = self.request()?;
        if !trial.is_safe() {
            confirm_unsafe(&trial, self.yes, output)?;
            trial.confirm_unsafe = true;
        }
        let source = self
            .reading
            .read(client, &self.file, &self.fleet, output)
            .await?;
        source.store(client, &self.fleet).await?;
        trial.document = krakend_settings::decode(&source.document)?;
        let request = ApiRequest {
            timeout: TRIAL_TIMEOUT,
            ..ApiRequest::post(
                fleet_path(&self.fleet, "/trials"),
                &serde_json::to_value(&trial)?,
            )
        };
        let result: api::TrialResult = serde_json::from_slice(&client.request(request).await?)?;
        output.print(&result, |result| format_result(&trial, result))?;
        if result.is_success() {
            return Ok(());
        }
        Err(ExitCodeError::with_code(EXIT_REFUSED, "the request failed"))
    }

    fn request(&self) -> anyhow::Result<api::TrialRequest> {
        let (method, target) = match Vec::from_iter(self.request.split_whitespace())[..] {
            [target] => ("GET", target),
            [method, target] => (method, target),
            _ => bail!("write the request as 'GET /path', with spaces percent-encoded"),
        };
        let mut trial = api::TrialRequest {
            team: self.team.clone(),
            node: self.node.clone(),
            method: method.to_ascii_uppercase(),
            target: target.into(),
            body: text_or_file(self.data.as_deref().unwrap_or_default())?,
            ..api::TrialRequest::default()
        };
        for argument in &self.header {
            let text = text_or_file(argument)?;
            for line in text.lines().filter(|line| !line.trim().is_empty()) {
                let (name, value) = line
                    .split_once(':')
                    .context("write a header as 'Name: value'")?;
                trial
                    .headers
                    .insert(name.trim().into(), value.trim().into());
            }
        }
        Ok(trial)
    }
}

fn text_or_file(argument: &str) -> anyhow::Result<String> {
    match argument.strip_prefix('@') {
        Some(path) => read_limited_text(path.as_ref()),
        None => Ok(argument.into()),
    }
}

fn confirm_unsafe(
    trial: &api::TrialRequest,
    is_confirmed: bool,
    output: OutputFormat,
) -> anyhow::Result<()> {
    if is_confirmed {
        return Ok(());
    }
    let risk = format!(
        "{} {} reaches the real backends, and can change their data",
        trial.method, trial.target
    );
    if !can_prompt(output) {
        return Err(ExitCodeError::with_code(
            EXIT_USAGE,
            format!("{risk}: pass --yes to send it"),
        ));
    }
    ensure!(
        crate::prompt::confirm(&format!("{risk}. Send it?"))?,
        "nothing was sent"
    );
    Ok(())
}

fn format_result(trial: &api::TrialRequest, result: &api::TrialResult) -> String {
    let status = result
        .status
        .map_or("no response".into(), |status| status.to_string());
    let duration = format::latency_text(Some(result.duration_ms));
    let mut lines = vec![format!(
        "{} {} on {}: {status} in {duration}",
        trial.method, trial.target, result.node
    )];
    lines.extend(
        result
            .endpoint
            .iter()
            .map(|endpoint| format!("endpoint {endpoint}")),
    );
    for call in &result.backends {
        let duration = call
            .duration_ms
            .map(|duration| format!(" in {}", format::latency_text(Some(duration))));
        let error = call.error.as_ref().map(|error| format!(": {error}"));
        lines.push(format!(
            "backend {}: {}{}{}",
            call.backend_name(),
            call.title,
            duration.unwrap_or_default(),
            error.unwrap_or_default()
        ));
    }
    lines.extend(result.rejection.iter().map(|rejection| {
        format!(
            "rejected by the gateway: {} [{}]",
            rejection.title, rejection.reason
        )
    }));
    lines.extend(result.error.iter().map(|error| format!("error: {error}")));
    lines.extend(result.log.iter().map(|line| format!("log: {line}")));
    lines.push(String::new());
    lines.extend(
        result
            .headers
            .iter()
            .map(|header| format!("{}: {}", header.name, header.value)),
    );
    if !result.body.is_empty() {
        lines.push(format!("\n{}", result.body.trim_end()));
    }
    if result.body_truncated {
        lines.push("(the body is cut off here)".into());
    }
    // A backend's bytes must not reach the terminal as escape sequences.
    lines.join("\n").replace(
        |letter: char| letter.is_control() && !matches!(letter, '\n' | '\t'),
        " ",
    )
}
