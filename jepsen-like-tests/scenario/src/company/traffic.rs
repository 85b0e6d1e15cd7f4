//! The company's clients: a few endpoints and customers make most of the requests.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::model::{Access, Customer, Endpoint, TEAMS};
use crate::http::HttpRequest;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_OPEN_REQUESTS: usize = 200;

#[derive(Clone)]
pub struct Clients {
    endpoints: Vec<Endpoint>,
    customers: Vec<Customer>,
    token: String,
}

impl Clients {
    pub fn new(customers: Vec<Customer>) -> Result<Self> {
        let mut endpoints = Vec::new();
        for team in &TEAMS {
            let called = team
                .endpoints()
                .into_iter()
                .filter(|endpoint| endpoint.is_called);
            endpoints.extend(called.enumerate());
        }
        // Every team has some of the busiest endpoints, and reads are busier than writes.
        endpoints.sort_by_key(|(index, endpoint)| (endpoint.method != "GET", *index));
        Ok(Self {
            endpoints: endpoints
                .into_iter()
                .map(|(_, endpoint)| endpoint)
                .collect(),
            customers,
            token: crate::tokens::sign(&json!({"sub": "shopper"}))?,
        })
    }

    fn request(&self, endpoint: &Endpoint, customer: &Customer) -> HttpRequest {
        let id = rand::random_range(1..10_000).to_string();
        let mut request = HttpRequest::get(endpoint.path.replace("{id}", &id));
        if endpoint.method != "GET" {
            request = request.with_body(endpoint.method, Bytes::from_static(b"{}"));
        }
        match endpoint.access() {
            Access::Public => request,
            Access::ApiKey => request.header("authorization", format!("Bearer {}", customer.key)),
            Access::Token => request.header("authorization", format!("Bearer {}", self.token)),
        }
    }

    /// Calls each endpoint once, so that only those that nobody calls are unused.
    pub async fn call_each_endpoint(&self, gateway: SocketAddr) -> Result<()> {
        for endpoint in &self.endpoints {
            let request = self.request(endpoint, &self.customers[0]);
            request.send(gateway, REQUEST_TIMEOUT).await?.ok()?;
        }
        Ok(())
    }

    /// Runs until it is dropped. Failures are left for the dashboard to show.
    pub async fn run(self, gateways: Vec<SocketAddr>, requests_per_s: u32) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / requests_per_s);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut open = JoinSet::new();
        for gateway in gateways.into_iter().cycle() {
            ticks.tick().await;
            while open.try_join_next().is_some() {}
            if open.len() < MAX_OPEN_REQUESTS {
                let request = self.request(popular(&self.endpoints), popular(&self.customers));
                open.spawn(async move { request.send(gateway, REQUEST_TIMEOUT).await.is_ok() });
            }
        }
    }
}

/// Picks the item at position `n` about `n` times less often than the first.
fn popular<T>(items: &[T]) -> &T {
    let position = (items.len() as f64 + 1.0).powf(rand::random());
    &items[(position as usize).clamp(1, items.len()) - 1]
}
