//! Sends requests to a fleet's gateways, and derives accuracy, added latency and throughput from their outcomes.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use hyper::{Method, StatusCode};
use tokio::time::Instant;

use super::{BenchLimit, CLIENT_HEADER, HIGH_LIMIT, OPEN_ENDPOINT};
use crate::http::ApiConnection;
use crate::system_under_test::REQUEST_TIMEOUT;

const CONNECTIONS: usize = 24;
/// The requests per second while latency is measured, half of them to the open endpoint.
const LATENCY_RATE: f64 = 2_000.0;

struct RequestOutcome {
    endpoint: &'static str,
    /// Since the start of the load.
    sent: Duration,
    latency: Duration,
    is_admitted: bool,
}

/// Requests for a time, spread evenly over the gateways.
#[derive(Clone, Copy)]
pub struct Load<'g> {
    pub gateways: &'g [SocketAddr],
    pub duration: Duration,
}

async fn is_admitted(connection: &mut ApiConnection, endpoint: &str, client: &str) -> Result<bool> {
    let (path, header) = (format!("/{endpoint}"), Some((CLIENT_HEADER, client)));
    let response = connection.send(Method::GET, &path, header, Bytes::new(), REQUEST_TIMEOUT);
    let status = response.await?.status;
    ensure!(
        status == StatusCode::OK || status == StatusCode::TOO_MANY_REQUESTS,
        "{path}: {status}"
    );
    Ok(status == StatusCode::OK)
}

pub async fn is_serving(gateway: SocketAddr) -> bool {
    let request =
        async { is_admitted(&mut ApiConnection::new(gateway, "none")?, OPEN_ENDPOINT, "").await };
    request.await.is_ok()
}

fn new_client() -> String {
    rand::random::<u64>().to_string()
}

impl Load<'_> {
    /// Sends `rate` requests a second, or without one as many as the gateways take. `request` returns the endpoint and the client
    /// for each connection's n-th request.
    async fn run(
        self,
        rate: Option<f64>,
        request: impl Fn(usize) -> (&'static str, String),
    ) -> Result<Vec<RequestOutcome>> {
        let start = Instant::now();
        let run_connection = async |index: usize| {
            let mut connection =
                ApiConnection::new(self.gateways[index % self.gateways.len()], "none")?;
            let mut outcomes = Vec::new();
            loop {
                if let Some(rate) = rate {
                    let due_s = (outcomes.len() * CONNECTIONS + index) as f64 / rate;
                    tokio::time::sleep_until(
                        start + Duration::from_secs_f64(due_s).min(self.duration),
                    )
                    .await;
                }
                let ((endpoint, client), sent) = (request(outcomes.len() + index), start.elapsed());
                if sent >= self.duration {
                    return anyhow::Ok(outcomes);
                }
                let is_admitted = is_admitted(&mut connection, endpoint, &client).await?;
                outcomes.push(RequestOutcome {
                    endpoint,
                    sent,
                    latency: start.elapsed() - sent,
                    is_admitted,
                });
            }
        };
        let all = try_join_all((0..CONNECTIONS).map(run_connection)).await?;
        let mut all: Vec<_> = all.into_iter().flatten().collect();
        all.sort_by_key(|it| it.sent);
        Ok(all)
    }

    /// By how many percent one client, which offers `factor` times its limit, gets more than an ideal bucket would admit.
    pub async fn excess_percent(self, limit: &BenchLimit, factor: f64) -> Result<f64> {
        let client = new_client();
        let rate = Some(factor * limit.per_second());
        let outcomes = self.run(rate, |_| (limit.endpoint, client.clone())).await?;
        let ideal = ideal_admissions(limit, outcomes.iter().map(|it| it.sent));
        let admitted = outcomes.iter().filter(|it| it.is_admitted).count();
        Ok((admitted as f64 / ideal as f64 - 1.0) * 100.0)
    }

    /// The p99 of requests that pass a limit, less that of the requests to the open endpoint between them, in milliseconds.
    pub async fn added_p99_ms(self, is_each_client_new: bool) -> Result<f64> {
        let busy_client = new_client();
        let request = |number: usize| {
            let client = if is_each_client_new {
                new_client()
            } else {
                busy_client.clone()
            };
            ([OPEN_ENDPOINT, HIGH_LIMIT.endpoint][number % 2], client)
        };
        let outcomes = self.run(Some(LATENCY_RATE), request).await?;
        let [open, limited] = [OPEN_ENDPOINT, HIGH_LIMIT.endpoint].map(|endpoint| {
            let own = outcomes.iter().filter(|it| it.endpoint == endpoint);
            let mut latencies: Vec<_> = own.map(|it| it.latency).collect();
            latencies.sort_unstable();
            latencies
                .get(latencies.len() * 99 / 100)
                .map_or(f64::NAN, Duration::as_secs_f64)
        });
        Ok((limited - open) * 1_000.0)
    }

    /// The admitted requests per second of one client.
    pub async fn throughput(self, endpoint: &'static str) -> Result<f64> {
        let client = new_client();
        let outcomes = self.run(None, |_| (endpoint, client.clone())).await?;
        let admitted = outcomes.iter().filter(|it| it.is_admitted).count();
        Ok(admitted as f64 / self.duration.as_secs_f64())
    }
}

fn ideal_admissions(limit: &BenchLimit, arrivals: impl Iterator<Item = Duration>) -> usize {
    let capacity = f64::from(limit.requests);
    let (mut tokens, mut last) = (capacity, Duration::ZERO);
    let admit = |at: &Duration| {
        tokens = capacity.min(tokens + (*at - last).as_secs_f64() * limit.per_second());
        last = *at;
        let has_token = tokens >= 1.0;
        tokens -= f64::from(u8::from(has_token));
        has_token
    };
    arrivals.filter(admit).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ideal_bucket_admits_its_capacity_and_then_its_rate() {
        let arrivals = (0..60).map(Duration::from_secs);
        assert_eq!(
            ideal_admissions(&super::super::SMALL_LIMIT, arrivals),
            5 + 4
        );
    }
}
