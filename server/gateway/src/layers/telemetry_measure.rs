//! What telemetry sees of requests: how long each step took, and how it ended.
//!
//! An endpoint has these layers only where the service's options ask for them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Response;
use hyper::body::Body as _;

use super::Log;
use super::telemetry_metrics::{self, Metrics};
use super::telemetry_opentelemetry::{Exchanges, OpenTelemetry};
use super::telemetry_pages::Pages;
use crate::config::{self, Endpoint, ServiceConfig};
use crate::engine::{
    Answer, Body, CallError, NextProxy, NextResponder, Proxy, Request, Responder, Visit,
};

/// An answer of an endpoint.
pub struct Reply {
    pub took: Duration,
    pub status: u16,
    /// Of the body, as far as it is known when it begins.
    pub size: u64,
}

/// The end of a call on its way to the backends.
pub struct Call<'c> {
    pub took: Duration,
    pub result: &'c Result<Answer, CallError>,
}

impl Call<'_> {
    pub fn is_complete(&self) -> bool {
        self.result.as_ref().is_ok_and(|answer| answer.is_complete)
    }

    pub fn is_error(&self) -> bool {
        match self.result {
            Ok(answer) => !answer.errors.is_empty(),
            Err(_) => true,
        }
    }
}

pub type OnReply = Box<dyn Fn(&Reply) + Send + Sync>;
pub type OnCall = Box<dyn Fn(&Call<'_>) + Send + Sync>;

/// The meters that a service's options ask for.
#[derive(Default)]
pub struct Meters {
    metrics: Option<Arc<Metrics>>,
    open_telemetry: Option<Arc<OpenTelemetry>>,
}

impl Meters {
    pub fn new(service: &ServiceConfig, log: &Arc<Log>) -> Self {
        let metrics = service.extra.get(telemetry_metrics::NAMESPACE);
        Meters {
            metrics: metrics.map(|options| Arc::new(Metrics::new(options))),
            open_telemetry: OpenTelemetry::new(service, log),
        }
    }

    /// What is to be read, and where.
    pub fn pages(&self) -> Pages {
        let metrics = self.metrics.iter().flat_map(Metrics::pages);
        let open_telemetry = self.open_telemetry.iter().flat_map(|it| it.pages());
        metrics.chain(open_telemetry).collect()
    }

    /// Ends when collectors have what they were to be told, once the configuration is gone.
    pub fn told(&self) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.open_telemetry.as_ref().map(|it| it.told())
    }

    pub fn around_router(&self, next: NextResponder) -> NextResponder {
        match &self.open_telemetry {
            Some(open_telemetry) => open_telemetry.server(next),
            None => next,
        }
    }

    pub fn around_endpoint(&self, endpoint: &Endpoint, next: NextResponder) -> NextResponder {
        let tell = self.metrics.as_ref().and_then(|it| it.endpoint(endpoint));
        let next: NextResponder = match tell {
            Some(tell) => Arc::new(MeasuredResponder { tell, next }),
            None => next,
        };
        match &self.open_telemetry {
            Some(open_telemetry) => open_telemetry.endpoint(endpoint, next),
            None => next,
        }
    }

    pub fn around_pipe(&self, endpoint: &Endpoint, next: NextProxy) -> NextProxy {
        let tell = self.metrics.as_ref().and_then(|it| it.pipe(endpoint));
        let next = measured(tell, next);
        match &self.open_telemetry {
            Some(open_telemetry) => open_telemetry.pipe(endpoint, next),
            None => next,
        }
    }

    pub fn around_backend(
        &self,
        endpoint: &Endpoint,
        backend: &config::Backend,
        next: NextProxy,
    ) -> NextProxy {
        let tell = self.metrics.as_ref().and_then(|it| it.backend(backend));
        let next = measured(tell, next);
        match &self.open_telemetry {
            Some(open_telemetry) => open_telemetry.backend(endpoint, backend, next),
            None => next,
        }
    }

    /// Of the requests to a backend; `None` where nobody is told of them.
    pub fn exchanges(
        &self,
        endpoint: &Endpoint,
        backend: &config::Backend,
    ) -> Option<Arc<Exchanges>> {
        let open_telemetry = self.open_telemetry.as_ref()?;
        open_telemetry.exchanges(endpoint, backend)
    }
}

struct MeasuredResponder {
    tell: OnReply,
    next: NextResponder,
}

impl Responder for MeasuredResponder {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        let answer = async move {
            let started = Instant::now();
            let response = self.next.respond(visit).await;
            let reply = Reply {
                took: started.elapsed(),
                status: response.status().as_u16(),
                size: response.body().size_hint().lower(),
            };
            (self.tell)(&reply);
            response
        };
        answer.boxed()
    }
}

struct MeasuredProxy {
    tell: OnCall,
    next: NextProxy,
}

fn measured(tell: Option<OnCall>, next: NextProxy) -> NextProxy {
    match tell {
        Some(tell) => Arc::new(MeasuredProxy { tell, next }),
        None => next,
    }
}

impl Proxy for MeasuredProxy {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        let call = async move {
            let started = Instant::now();
            let result = self.next.call(request).await;
            let call = Call {
                took: started.elapsed(),
                result: &result,
            };
            (self.tell)(&call);
            result
        };
        call.boxed()
    }
}

/// An endpoint as KrakenD's router writes it: `/users/:id`.
pub fn route(endpoint: &str) -> String {
    endpoint.replace('{', ":").replace('}', "")
}

/// A backend's pattern as KrakenD keeps it: `/users/{{.Id}}`.
pub fn template(pattern: &str) -> String {
    let mut text = String::with_capacity(pattern.len() + 4);
    let mut parts = pattern.split('{');
    text.push_str(parts.next().unwrap_or_default());
    for part in parts {
        let mut letters = part.chars();
        let first = letters.next().unwrap_or_default().to_ascii_uppercase();
        let rest = letters.as_str().replacen('}', "}}", 1);
        text.push_str("{{.");
        text.push(first);
        text.push_str(&rest);
    }
    text
}
