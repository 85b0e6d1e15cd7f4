//! One backend: which host is asked, under which address, and what of the client's request it gets.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Method, StatusCode, Uri};
use tokio::time::timeout_at;

use super::client::CallError;
use super::escape;
use super::exchange::{Answer, NextProxy, Proxy, Request};
use super::failover::{HostPool, ResponseTime, RetryState, RetryableRequest};
use super::headers::Passing;
use super::hosts::{Host, Hosts};
use super::wildcards::REST;
use crate::config::{self, AllowList, Piece, UrlPattern, placeholder};
use crate::layers::Place;
use crate::layers::failing::Failing;
use crate::statistics::{BackendSeries, Outcome};

/// Chooses a host, and hands the finished request to the backend's own layers.
pub struct Backend {
    /// `None` for the client's.
    method: Option<Method>,
    input_headers: Passing,
    input_query_strings: AllowList,
    pattern: UrlPattern,
    /// Whether the rest of the client's path is appended to the pattern.
    is_wildcard: bool,
    hosts: Hosts,
    /// `None` without failover.
    pool: Option<Arc<HostPool>>,
    response_time: ResponseTime,
    next: NextProxy,
}

impl Backend {
    pub fn wrap(backend: &config::Backend, next: NextProxy, place: &Place<'_>) -> NextProxy {
        let Ok(method) = Method::from_bytes(backend.method.as_bytes()) else {
            return Failing::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the backend's method is invalid",
            );
        };
        Arc::new(Backend {
            method: Some(method).filter(|_| !backend.forwards_method),
            input_headers: Passing::backend(&backend.input_headers),
            input_query_strings: backend.input_query_strings.clone(),
            pattern: UrlPattern::compile(&backend.url_pattern),
            is_wildcard: place.endpoint.is_some_and(config::Endpoint::is_wildcard),
            hosts: Hosts::new(backend, place.statistics),
            pool: HostPool::of(backend, place),
            response_time: ResponseTime::default(),
            next,
        })
    }

    async fn ask(&self, mut request: Box<Request>) -> Result<Answer, CallError> {
        request.path = path(&self.pattern, &request, self.is_wildcard)?;
        if self.is_wildcard {
            request.path = with_rest(&request.path, request.param(REST).unwrap_or_default());
        }
        if let AllowList::Only(names) = &self.input_query_strings {
            request.query.retain(|(name, _)| names.contains(name));
        }
        if let Some(method) = &self.method {
            request.method = method.clone();
        }
        self.input_headers.narrow(&mut request.headers);
        if let Some(pool) = &self.pool {
            return Box::pin(self.call_with_failover(pool, request)).await;
        }
        let deadline = request.deadline;
        let host = self.hosts.next(deadline).await?;
        self.attempt(&host, request, deadline, None).await
    }

    fn url(&self, host: &Host, request: &Request) -> Result<Uri, http::uri::InvalidUri> {
        if self.pattern.is_fixed() && !self.is_wildcard && request.query.is_empty() {
            host.url(|| url(&host.address, request))
        } else {
            url(&host.address, request)
        }
    }

    /// Tries one host after the other, for as long as that is safe and the budget allows it.
    async fn call_with_failover(
        &self,
        pool: &HostPool,
        request: Box<Request>,
    ) -> Result<Answer, CallError> {
        let (deadline, is_safe) = (request.deadline, request.method.is_safe());
        let hosts = self.hosts.all(deadline).await?;
        let request = RetryableRequest::new(request);
        let is_repeatable = is_safe && !request.has_streamed_body();
        let mut retries =
            RetryState::new(pool, &hosts, &self.response_time, deadline, is_repeatable);
        let first = pool.choose(&hosts, &[], self.hosts.next_turn());
        let mut host = first.ok_or(CallError::NoAddress)?;
        loop {
            let (progress, deadline) = retries.begin_attempt(&host);
            let result = self
                .attempt(
                    &host,
                    request.attempt(&progress),
                    deadline,
                    Some(&mut retries),
                )
                .await;
            let Some(failure) = progress.failure(&result, &pool.options.failure_statuses) else {
                retries.finish(&host);
                return result;
            };
            match retries.next_host(&host, failure, request.has_whole_body()) {
                Some(next) => host = next,
                None => return result,
            }
        }
    }

    async fn attempt(
        &self,
        host: &Host,
        mut request: Box<Request>,
        mut deadline: tokio::time::Instant,
        mut retries: Option<&mut RetryState<'_>>,
    ) -> Result<Answer, CallError> {
        let recorder = CallRecorder::new(&host.series);
        request.url = Some(self.url(host, &request)?);
        let mut call = self.next.call(request);
        let result = loop {
            if let Ok(result) = timeout_at(deadline, &mut call).await {
                break result;
            }
            match retries.as_mut().and_then(|it| it.extend_attempt()) {
                Some(later) => deadline = later,
                None => break Err(CallError::Timeout),
            }
        };
        recorder.finish(&result);
        result
    }
}

impl Proxy for Backend {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.ask(request).boxed()
    }
}

/// The path, with the pattern's own query.
fn path(pattern: &UrlPattern, request: &Request, is_wildcard: bool) -> Result<String, CallError> {
    let mut path = String::with_capacity(64);
    for piece in &pattern.pieces {
        match piece {
            Piece::Literal(text) => path.push_str(text),
            Piece::Path(name) | Piece::Query(name) => match request.param(name) {
                // The rest of the client's path would move into the place of an empty claim.
                Some("") if is_wildcard && matches!(piece, Piece::Path(_)) => {
                    path.push_str(&placeholder(name))
                }
                Some(value) => push_value(&mut path, value, matches!(piece, Piece::Query(_)))?,
                // Never a shorter path, which may stand for more.
                None => path.push_str(&placeholder(name)),
            },
        }
    }
    match path.bytes().any(|byte| byte.is_ascii_control()) {
        true => Err(CallError::ControlCharacter),
        false => Ok(escape::target(path)),
    }
}

/// Appends the rest of a wildcard's path, before the pattern's own query.
fn with_rest(target: &str, rest: &str) -> String {
    // A backend's script or rule about `/admin` must match `/%61dmin` too.
    let rest = escape::decode_unreserved(rest);
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    format!("{}/{rest}{query}", path.strip_suffix('/').unwrap_or(path))
}

/// A value stays in its place: clients, tokens and earlier backends add no parameter to a query and end no path.
fn push_value(path: &mut String, value: &str, in_query: bool) -> Result<(), CallError> {
    let is_step = |segment: &str| {
        let plain = escape::decode(segment);
        matches!(plain.as_deref().unwrap_or(segment), "." | "..")
    };
    if !in_query && value.split('/').any(is_step) {
        return Err(CallError::StepUp);
    }
    let leads_away = |c: char| c == '#' || c == if in_query { '&' } else { '?' };
    let mut rest = value;
    while let Some(at) = rest.find(leads_away) {
        path.push_str(&rest[..at]);
        path.push_str(match rest.as_bytes()[at] {
            b'#' => "%23",
            b'&' => "%26",
            _ => "%3F",
        });
        rest = &rest[at + 1..];
    }
    path.push_str(rest);
    Ok(())
}

fn url(host: &str, request: &Request) -> Result<Uri, http::uri::InvalidUri> {
    let mut url = String::with_capacity(host.len() + request.path.len() + 32);
    url.push_str(host);
    url.push_str(&request.path);
    let mut separator = if request.path.contains('?') { '&' } else { '?' };
    for (name, value) in &request.query {
        url.push(separator);
        escape::push_query(&mut url, name);
        url.push('=');
        escape::push_query(&mut url, value);
        separator = '&';
    }
    Uri::from_maybe_shared(bytes::Bytes::from(url))
}

/// Counts a backend's call; one that is dropped unfinished was abandoned by its client.
struct CallRecorder<'t> {
    series: &'t Arc<BackendSeries>,
    started: Instant,
    /// `None` if the backend was skipped.
    outcome: Option<Outcome>,
}

impl<'t> CallRecorder<'t> {
    fn new(series: &'t Arc<BackendSeries>) -> Self {
        CallRecorder {
            series,
            started: Instant::now(),
            outcome: Some(Outcome::Abandoned),
        }
    }

    fn finish(mut self, result: &Result<Answer, CallError>) {
        self.outcome = match result {
            // `return_error_details` turns a failure into an incomplete response.
            Ok(answer) if !answer.is_complete => Some(Outcome::Error),
            Ok(_) => Some(Outcome::Answered),
            Err(CallError::Timeout) => Some(Outcome::Timeout),
            Err(error) if error.limit_status().is_some() => Some(Outcome::Abandoned),
            Err(CallError::Refused(refusal)) if refusal.is_skip => None,
            Err(_) => Some(Outcome::Error),
        };
    }
}

impl Drop for CallRecorder<'_> {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome {
            self.series.record(outcome, self.started.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_stays_in_its_place() {
        for (value, in_query, expected) in [
            ("a/b c", false, Some("a/b c")),
            ("a?b#c&d", false, Some("a%3Fb%23c&d")),
            ("a?b#c&d=e", true, Some("a?b%23c%26d=e")),
            ("a/../b", false, None),
            ("%2E%2e", false, None),
            ("..", true, Some("..")),
        ] {
            let mut path = String::new();
            let pushed = push_value(&mut path, value, in_query).ok();
            assert_eq!(pushed.map(|()| path.as_str()), expected, "{value}");
        }
    }
}
