//! Receivers of notifications: a webhook that records its requests, and a real Alertmanager.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use anyhow::{Context, Result};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::common;
use crate::group::TIMEOUT;

#[derive(Clone, Debug)]
pub struct ReceivedRequest {
    pub headers: HeaderMap,
    pub body: Value,
    /// The status of the response that it got.
    pub status: u16,
}

pub struct WebhookReceiver {
    address: SocketAddr,
    status: Arc<AtomicU16>,
    requests: Arc<Mutex<Vec<ReceivedRequest>>>,
    _server: AbortOnDropHandle<()>,
}

impl WebhookReceiver {
    /// The part of the URL that must never be shown.
    pub const SECRET_PATH: &str = "/hooks/s3cr3t";

    pub async fn start() -> Result<Self> {
        let listener = TcpListener::bind(loopback(0)).await?;
        let (address, status, requests) = (
            listener.local_addr()?,
            Arc::new(AtomicU16::new(200)),
            Arc::<Mutex<Vec<_>>>::default(),
        );
        let shared = (status.clone(), requests.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (status, requests) = (shared.0.load(Ordering::Relaxed), shared.1.clone());
            async move {
                let (head, body) = request.into_parts();
                let body = body
                    .collect()
                    .await
                    .map(|it| it.to_bytes())
                    .unwrap_or_default();
                let request = ReceivedRequest {
                    headers: head.headers,
                    body: serde_json::from_slice(&body).unwrap_or_default(),
                    status,
                };
                requests.lock().push(request);
                // Error pages often quote the request.
                let response = Response::builder()
                    .status(status)
                    .body(Full::new(Bytes::from(head.uri.to_string())));
                Ok::<_, Infallible>(response.unwrap_or_default())
            }
        });
        let server = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(
                    http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()),
                );
            }
        });
        Ok(Self {
            address,
            status,
            requests,
            _server: AbortOnDropHandle::new(server),
        })
    }

    pub fn url(&self) -> String {
        format!("http://{}{}", self.address, Self::SECRET_PATH)
    }

    pub fn respond_with(&self, status: u16) {
        self.status.store(status, Ordering::Relaxed);
    }

    pub fn requests(&self) -> Vec<ReceivedRequest> {
        self.requests.lock().clone()
    }

    /// Returns the body of the first request.
    pub async fn wait_until_called(&self) -> Result<Value> {
        until("the webhook is called", TIMEOUT, || async {
            Ok(self
                .requests()
                .first()
                .map_or(PollResult::Pending("no request".into()), |it| {
                    PollResult::Ready(it.body.clone())
                }))
        })
        .await
    }

    /// Waits for a request of this `type` about an incident of this kind that got this status.
    pub async fn wait_for(
        &self,
        event: &str,
        kind: Option<&str>,
        status: u16,
    ) -> Result<ReceivedRequest> {
        until(
            &format!("{event} of {kind:?} gets {status}"),
            3 * TIMEOUT,
            || async {
                let matches = |it: &&ReceivedRequest| {
                    it.body["type"] == event
                        && it.body["incident"]["kind"].as_str() == kind
                        && it.status == status
                };
                let requests = self.requests();
                Ok(match requests.iter().find(matches) {
                    Some(found) => PollResult::Ready(found.clone()),
                    None => PollResult::Pending(format!("{:?}", requests.last())),
                })
            },
        )
        .await
    }
}

pub struct Alertmanager {
    pub address: SocketAddr,
    _process: ChildProcess,
}

impl Alertmanager {
    /// Starts Debian's Alertmanager, from `ALERTMANAGER_BIN` or from where `cargo xtask setup` unpacks it. Returns `None`, and
    /// reports that, if it is missing.
    pub async fn start(dir: &Path) -> Result<Option<Self>> {
        let cached = "prometheus-alertmanager/usr/bin/prometheus-alertmanager";
        let Some(program) = common::find_tool("ALERTMANAGER_BIN", cached) else {
            return Ok(None);
        };
        let probe = std::process::Command::new("unshare")
            .args(["--map-root-user", "--mount", "true"])
            .output();
        if !probe.is_ok_and(|it| it.status.success()) {
            common::report_skipped("Alertmanager: this machine allows no mount namespace");
            return Ok(None);
        }
        let (address, config) = (loopback(reserve_many(1)?[0]), dir.join("alertmanager.yml"));
        std::fs::write(
            &config,
            "route: {receiver: none}\nreceivers: [{name: none}]\n",
        )?;
        // Debian's build reads its templates from /usr/share, so it gets the package's in a mount namespace of its own.
        let share = program
            .ancestors()
            .nth(2)
            .context("a directory")?
            .join("share");
        let script = r#"mount --bind "$1" /usr/share && exec "$2" --config.file="$3" --storage.path="$3.data" --web.listen-address="$4" --cluster.listen-address="#;
        let values = [
            share.display().to_string(),
            program.display().to_string(),
            config.display().to_string(),
            address.to_string(),
        ];
        let arguments = ["--map-root-user", "--mount", "sh", "-c", script, "sh"]
            .into_iter()
            .chain(values.iter().map(String::as_str));
        let process = ChildProcess::start(
            "alertmanager",
            Path::new("unshare"),
            &arguments.collect::<Vec<_>>(),
            &dir.join("alertmanager.log"),
        )?;
        let started = Self {
            address,
            _process: process,
        };
        started.wait_for_alerts("it starts", |_| true).await?;
        Ok(Some(started))
    }

    /// Waits until the firing alerts meet a condition, and returns them.
    pub async fn wait_for_alerts(
        &self,
        description: &str,
        condition: impl Fn(&[Value]) -> bool,
    ) -> Result<Vec<Value>> {
        until(&format!("Alertmanager: {description}"), TIMEOUT, || async {
            let response = HttpRequest::get("/api/v2/alerts")
                .send(self.address, TIMEOUT)
                .await?;
            let alerts: Vec<Value> = serde_json::from_value(response.ok()?.json()?)?;
            Ok(if condition(&alerts) {
                PollResult::Ready(alerts)
            } else {
                PollResult::Pending(format!("{alerts:?}"))
            })
        })
        .await
    }
}
