//! `stats`: queries statistics with the API's filters, once or repeatedly with `--watch`.

use anyhow::ensure;
use krakend_api as api;

use super::{
    api_path::with_query, client::ApiClient, default_fleet, filter_validation::StatisticsFilter,
    former_nodes, output::OutputFormat, tables, time_range::TimeRangeArgs, watch::WatchArgs,
};

/// The API's limit on rows.
const MAX_ROWS: usize = 2_000;
const HOUR_MS: u64 = 3_600_000;

#[derive(clap::Args)]
pub struct StatsArgs {
    /// Fleet to use [default: the fleet of --node, otherwise KRAKEND_CM_FLEET, the profile's `fleet`, or `default`]
    #[arg(long)]
    fleet: Option<String>,
    /// Only show this node, by name or id
    #[arg(long)]
    node: Option<String>,
    /// Only show this endpoint, as written in the configuration, for example /users/{id} or 'POST /users', and its backends; their calls include those of other endpoints
    #[arg(long)]
    endpoint: Option<String>,
    /// Only show this team's endpoints, and the backends that it may call
    #[arg(long)]
    team: Option<String>,
    /// Only show this method, for example GET
    #[arg(long)]
    method: Option<String>,
    /// Only show this backend, including its time series; give its host, its URL pattern, or both concatenated
    #[arg(long)]
    backend: Option<String>,
    #[command(flatten)]
    range: TimeRangeArgs,
    /// Time series resolution, such as 60s or 1h, or 10s for the last few minutes; the series is shown with --backend and in json
    /// and yaml output [default: the finest available]
    #[arg(long)]
    step: Option<String>,
    /// Maximum number of endpoints and backends to list; the rest are summed as (other) [default: all]
    #[arg(long)]
    limit: Option<usize>,
    /// Sort order [default: by name]
    #[arg(long, value_parser = ["requests", "errors", "p99", "bytes"])]
    order: Option<String>,
    #[command(flatten)]
    watch: WatchArgs,
}

impl StatsArgs {
    pub async fn run(mut self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        self.take_method_from_endpoint()?;
        if let Some(name_or_id) = &self.node {
            self.node = Some(former_nodes::find_id(client, name_or_id).await?);
        } else if self.fleet.is_none() {
            self.fleet = default_fleet::configured().map(str::to_owned);
        }
        let render = || async {
            output.render(&self.fetch(client).await?, |statistics| {
                self.format(statistics)
            })
        };
        self.watch.show(output, render).await
    }

    /// Accepts `POST /users`, which is how incidents and objectives name an endpoint.
    fn take_method_from_endpoint(&mut self) -> anyhow::Result<()> {
        self.method = self.method.as_deref().map(str::to_uppercase);
        let endpoint = self.endpoint.as_deref().unwrap_or_default().trim();
        let Some((method, path)) = endpoint.split_once(' ') else {
            return Ok(());
        };
        let path = path.trim_start();
        if !path.starts_with('/') || !method.chars().all(|letter| letter.is_ascii_alphabetic()) {
            return Ok(());
        }
        let method = method.to_uppercase();
        ensure!(
            self.method.as_ref().is_none_or(|flag| *flag == method),
            "--endpoint names the method {method}, and --method another: leave one out"
        );
        self.endpoint = Some(path.to_owned());
        self.method = Some(method);
        Ok(())
    }

    async fn fetch(&self, client: &ApiClient) -> anyhow::Result<api::Statistics> {
        let mut backend = self.backend.clone();
        let mut statistics: api::Statistics = client.get(&self.path(backend.clone())).await?;
        for with_scheme in self.backend_with_schemes() {
            if !statistics.backends.is_empty() {
                break;
            }
            let other: api::Statistics = client.get(&self.path(Some(with_scheme.clone()))).await?;
            if !other.backends.is_empty() {
                statistics = other;
                backend = Some(with_scheme);
            }
        }
        let lacks_backend = backend.is_some() && statistics.backends.is_empty();
        if lacks_backend || statistics.totals.requests == 0 {
            let filter = StatisticsFilter {
                fleet: self.fleet.clone(),
                endpoint: self.endpoint.clone(),
                method: self.method.clone(),
                backend,
            };
            filter.validate(client).await?;
        }
        Ok(statistics)
    }

    /// Statistics name a host with its scheme, but incidents and `failures` need none.
    fn backend_with_schemes(&self) -> Vec<String> {
        match &self.backend {
            Some(backend) if !backend.starts_with('/') && !backend.contains("://") => {
                vec![format!("http://{backend}"), format!("https://{backend}")]
            }
            _ => Vec::new(),
        }
    }

    /// Says what the numbers cover, where that is not what the flags suggest.
    fn format(&self, statistics: &api::Statistics) -> String {
        let mut text = tables::statistics(statistics);
        if self.backend.is_some() {
            text.insert_str(
                0,
                "Requests are counted by endpoint, so only the backends are filtered.\n",
            );
        }
        let detail = &statistics.detail;
        if statistics.step_ms >= HOUR_MS {
            text += &format!("\nPeriod: {} to {}", statistics.from, statistics.to);
        }
        if let Some(since) = &detail.endpoints_from
            && *since != statistics.from
        {
            text += &format!("\nA node's endpoints and backends are known only since {since}");
        }
        let is_narrowed = self.backend.is_some() || detail.backends_of_endpoint;
        if self.endpoint.is_some() && !is_narrowed && !statistics.backends.is_empty() {
            text += "\nThe backends are those of all endpoints: a version of this period is no longer stored";
        }
        text
    }

    fn path(&self, backend: Option<String>) -> String {
        let rows = match self.limit {
            // The API sorts rows by name unless `top` is set, so `--order` needs a limit.
            None if self.order.is_some() => Some(MAX_ROWS),
            limit => limit,
        };
        let mut query = vec![
            ("fleet", self.fleet.clone()),
            ("node", self.node.clone()),
            ("endpoint", self.endpoint.clone()),
            ("method", self.method.clone()),
            ("backend", backend),
            ("team", self.team.clone()),
            ("step", self.step.clone()),
            ("top", rows.map(|rows| rows.to_string())),
            ("order", self.order.clone()),
        ];
        if let Some(length) = self.range.length_until_now() {
            query.push(("range_s", Some(length.as_secs().to_string())));
        } else {
            query.extend(self.range.to_query());
        }
        if !self.range.has_start() {
            query.push(("range_s", Some("3600".into())));
        }
        with_query("/v1/statistics", &query)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::parse_args;

    fn query(flags: &str, endpoint: Option<&str>) -> anyhow::Result<String> {
        let mut stats: StatsArgs = parse_args(flags)?;
        stats.endpoint = endpoint.map(str::to_owned);
        stats.take_method_from_endpoint()?;
        Ok(stats.path(None).replace("/v1/statistics?", ""))
    }

    #[test]
    fn an_endpoint_may_have_its_method() {
        assert_eq!(
            query("", Some("post /a")).expect("a query"),
            "endpoint=%2Fa&method=POST&range_s=3600"
        );
        assert!(query("--method post", Some("POST /a")).is_ok());
        assert!(query("--method GET", Some("POST /a")).is_err());
    }

    #[test]
    fn a_range_that_ends_now_is_measured_by_the_manager() {
        for (flags, expected) in [
            ("--since 10m", "range_s=600"),
            (
                "--until 2026-11-21",
                "to=2026-11-22T00%3A00%3A00Z&range_s=3600",
            ),
            (
                "--since 2026-11-21T22:00:00Z",
                "from=2026-11-21T22%3A00%3A00Z",
            ),
        ] {
            assert_eq!(query(flags, None).expect(flags), expected);
        }
    }
}
