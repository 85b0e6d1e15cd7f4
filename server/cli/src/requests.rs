//! `requests` and `failures`: the samples of failed and slow requests, and their causes.

use std::convert::Infallible;

use krakend_api as api;
use krakend_format as format;
use serde::de::DeserializeOwned;

use super::{
    api_path::with_query, client::ApiClient, fleet_lookup::with_fleet_hint, output::OutputFormat,
    tables::table, time_range::TimeRangeArgs,
};

/// The filters of `failures`, which `requests` has too.
#[derive(clap::Args)]
pub struct FailuresArgs {
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
    /// Only this endpoint, as the configuration names it, for example /users/{id}; a method before it is ignored
    #[arg(long)]
    endpoint: Option<String>,
    /// Only failed or slow calls to this backend: its host, with the port if the configuration has one, its URL pattern, or both concatenated
    #[arg(long, value_parser = BackendSelector::parse)]
    backend: Option<BackendSelector>,
    /// Only this team's endpoints
    #[arg(long)]
    team: Option<String>,
    /// Only this node, by name or id
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    range: TimeRangeArgs,
}

#[derive(clap::Args)]
pub struct RequestsArgs {
    /// Only requests that failed, or got a partial response because a backend failed
    #[arg(long)]
    failed: bool,
    /// Only slow requests
    #[arg(long)]
    slow: bool,
    /// Only this method
    #[arg(long)]
    method: Option<String>,
    /// Only this status
    #[arg(long, value_parser = parse_status)]
    status: Option<u16>,
    /// Only this request id or trace id
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// Only requests with this text in their path, endpoint or ids, or from this client address
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Number of requests to show, at most 1,000
    #[arg(short = 'n', long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    #[command(flatten)]
    scope: FailuresArgs,
}

/// The value of `--backend`. The API filters by host, so the command applies the URL pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BackendSelector {
    host: Option<String>,
    url_pattern: Option<String>,
}

impl BackendSelector {
    fn parse(text: &str) -> Result<Self, Infallible> {
        let authority_start = text.find("://").map_or(0, |index| index + "://".len());
        let path_start = text[authority_start..].find('/');
        let (host, path) =
            text.split_at(path_start.map_or(text.len(), |index| authority_start + index));
        let mut selector = Self {
            host: None,
            url_pattern: None,
        };
        if !host.is_empty() {
            selector.host = Some(host.to_owned());
        }
        // A host is often written with a final slash.
        if path.len() > 1 || (host.is_empty() && !path.is_empty()) {
            selector.url_pattern = Some(path.to_owned());
        }
        Ok(selector)
    }
}

fn parse_status(text: &str) -> Result<u16, &'static str> {
    (text.parse()).map_err(|_| "expected one status, such as 502; --failed lists all failures")
}

impl FailuresArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let fleet = self.fleet.clone();
        let url_pattern = self.url_pattern();
        let mut list: api::BackendFailureReport =
            self.get(client, "/v1/failures", Vec::new()).await?;
        if let Some(pattern) = url_pattern {
            list.failures
                .retain(|failure| failure.call.url_pattern.as_ref() == Some(&pattern));
            list.rejections.clear();
        }
        output.print(&list, |it| format_failures(it, &fleet))
    }

    fn url_pattern(&self) -> Option<String> {
        self.backend.as_ref()?.url_pattern.clone()
    }

    async fn get<T: DeserializeOwned>(
        self,
        client: &ApiClient,
        path: &str,
        mut query: Vec<(&str, Option<String>)>,
    ) -> anyhow::Result<T> {
        query.extend(self.range.to_query());
        query.extend([
            ("fleet", Some(self.fleet.clone())),
            ("endpoint", self.endpoint),
            ("host", self.backend.and_then(|backend| backend.host)),
            ("node", self.node),
            ("team", self.team),
        ]);
        match client.get(&with_query(path, &query)).await {
            Ok(list) => Ok(list),
            Err(error) => Err(with_fleet_hint(client, error, &self.fleet).await),
        }
    }
}

impl RequestsArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let query = vec![
            ("failed", self.failed.then(|| "true".into())),
            ("slow", self.slow.then(|| "true".into())),
            ("method", self.method),
            ("status", self.status.map(|it| it.to_string())),
            ("request_id", self.request_id),
            ("search", self.search),
            ("limit", Some(self.limit.to_string())),
        ];
        let fleet = self.scope.fleet.clone();
        let url_pattern = self.scope.url_pattern();
        let mut list: api::RequestSearchResult =
            self.scope.get(client, "/v1/requests", query).await?;
        if let Some(pattern) = url_pattern {
            list.requests.retain(|request| {
                request
                    .backends
                    .iter()
                    .any(|call| call.url_pattern.as_ref() == Some(&pattern))
            });
        }
        output.print(&list, |it| format_requests(it, &fleet))
    }
}

fn format_requests(list: &api::RequestSearchResult, fleet: &str) -> String {
    let mut lines: Vec<_> = list.requests.iter().rev().map(format_request).collect();
    if lines.is_empty() {
        let since = format_since(list.complete_from.as_deref());
        lines.push(format!(
            "No failed or slow request{since} matches in fleet {fleet}"
        ));
    }
    if list.is_confined_to_teams {
        lines.push("Requests to endpoints outside your teams are hidden".into());
    }
    if list.has_more {
        lines.push("Older requests match too: narrow the search, or raise --limit".into());
    }
    lines.extend(list.complete_from.as_deref().map(format_missing));
    lines.extend(format_skipped(&list.skipped_nodes));
    lines.join("\n")
}

fn format_request(request: &api::RequestSample) -> String {
    let path = request.path.as_ref().unwrap_or(&request.endpoint);
    let incomplete = if request.incomplete {
        " incomplete"
    } else {
        ""
    };
    let mut text = format!(
        "{}  {}{incomplete}  {} {path}  {}  node {}",
        request.time,
        request.status,
        request.method,
        format::latency_text(Some(request.duration_ms)),
        request.node_name
    );
    text.extend(request.version.map(|it| format!(", v{it}")));
    for (label, value) in [
        ("client", &request.client),
        ("key", &request.key_name),
        ("request id", &request.request_id),
        ("trace id", &request.trace_id),
    ] {
        text.extend(value.as_ref().map(|it| format!(", {label} {it}")));
    }
    if let Some(rejection) = &request.rejection {
        text += &format!("\n    gateway: {}", rejection.title);
    }
    for call in &request.backends {
        let duration = call
            .duration_ms
            .map(|ms| format!(" after {}", format::latency_text(Some(ms))))
            .unwrap_or_default();
        text += &format!(
            "\n    {}: {}{duration}{}",
            backend_name(call),
            call.title,
            details(call)
        );
    }
    text
}

fn backend_name(call: &api::BackendCall) -> String {
    Some(call.backend_name())
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| "a backend".into())
}

fn details(call: &api::BackendCall) -> String {
    call.error
        .as_ref()
        .filter(|it| **it != call.title)
        .map(|it| format!(" ({it})"))
        .unwrap_or_default()
}

fn format_failures(list: &api::BackendFailureReport, fleet: &str) -> String {
    let mut table = table(&["calls", "endpoint", "backend", "nodes", "last", "cause"]);
    for it in &list.failures {
        let cause = format!("{}{}", it.call.title, details(&it.call));
        table.add_row([
            it.count.to_string(),
            it.endpoint.clone(),
            backend_name(&it.call),
            it.nodes.to_string(),
            it.last_at.clone(),
            cause,
        ]);
    }
    let text = if list.failures.is_empty() {
        let since = format_since(list.complete_from.as_deref());
        format!("No failed call to a backend{since} matches in fleet {fleet}")
    } else {
        table.to_string()
    };
    std::iter::once(text)
        .chain(format_rejections(&list.rejections))
        .chain(list.complete_from.as_deref().map(format_missing))
        .chain(format_skipped(&list.skipped_nodes))
        .collect::<Vec<_>>()
        .join("\n")
}

fn format_rejections(rejections: &[api::RejectedRequests]) -> Option<String> {
    let mut table = table(&["requests", "endpoint", "status", "nodes", "last", "cause"]);
    for it in rejections {
        table.add_row([
            it.count.to_string(),
            it.endpoint.clone(),
            it.status.to_string(),
            it.nodes.to_string(),
            it.last_at.clone(),
            it.rejection.title.clone(),
        ]);
    }
    (!rejections.is_empty()).then(|| format!("\nEnded in the gateway:\n{table}"))
}

fn format_since(complete_from: Option<&str>) -> String {
    complete_from.map_or_else(String::new, |time| format!(" since {time}"))
}

fn format_missing(complete_from: &str) -> String {
    format!(
        "Samples from before {complete_from} are missing: they last a day, and a restart can lose them. `stats` counts all requests"
    )
}

fn format_skipped(nodes: &[api::SkippedNode]) -> Option<String> {
    let first = nodes.first()?;
    let others = match nodes.len() - 1 {
        0 => String::new(),
        count => format!(" ({count} more nodes were not searched; `-o json` lists them)"),
    };
    Some(format!(
        "Node {} was not searched: {}{others}",
        first.node_name, first.reason
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backend_is_a_host_a_url_pattern_or_both() {
        for (text, host, url_pattern) in [
            ("orders:80", Some("orders:80"), None),
            ("http://orders/", Some("http://orders"), None),
            (
                "http://orders/a/{id}",
                Some("http://orders"),
                Some("/a/{id}"),
            ),
            ("/", None, Some("/")),
        ] {
            let Ok(selector) = BackendSelector::parse(text);
            assert_eq!(selector.host.as_deref(), host, "{text}");
            assert_eq!(selector.url_pattern.as_deref(), url_pattern, "{text}");
        }
    }
}
