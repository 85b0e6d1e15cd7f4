//! The access log of KrakenD's router, which is on unless the router's options switch it off.

use std::fmt::{self, Display, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Method, Response};
use jiff::ZonedDateTime;
use krakend_routing::escape::decode;
use serde_json::Value;

use super::access_format::FormattedAccessLog;
use super::logging::{LOG_TARGET, is_access_log_enabled, write_access_line};
use super::query_credentials::redact_query;
use crate::base::truncated_message::TruncatedMessage;
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::auth::api_keys::QueryRedactor;
use crate::features::{BuildContext, Diagnostics, LayerBuildError};

/// A response extension with the request's errors, which the access log prints.
#[derive(Clone, Debug)]
pub struct AccessLogErrors(Arc<[String]>);

impl AccessLogErrors {
    pub fn new<E: Display>(errors: impl IntoIterator<Item = E>) -> Self {
        AccessLogErrors(
            errors
                .into_iter()
                .map(|it| TruncatedMessage(it).to_string())
                .collect(),
        )
    }

    pub fn attach_to(self, response: &mut Response<GatewayBody>) {
        response.extensions_mut().insert(self);
    }
}

/// A response extension that excludes a response from the access log. The router's own redirects have it.
#[derive(Clone, Copy, Debug)]
pub struct SkipAccessLog;

/// The router's options about which requests are logged, in any format.
#[derive(Debug)]
pub struct AccessLogFilter {
    skipped_paths: Vec<String>,
}

impl AccessLogFilter {
    /// `None` if the service has no access log.
    pub fn for_service(context: &BuildContext<'_>) -> Option<Self> {
        let options = context.service.extra.get("router")?;
        if options["disable_access_log"] == true || !context.log.has_access_log {
            return None;
        }
        let paths = options["logger_skip_paths"]
            .as_array()
            .into_iter()
            .flatten();
        let skipped_paths = paths.filter_map(Value::as_str).map(str::to_owned).collect();
        Some(Self { skipped_paths })
    }

    pub fn skips(&self, encoded_path: &str) -> bool {
        let is_path = |skipped: &String| decode(encoded_path).is_some_and(|path| path == *skipped);
        self.skipped_paths.iter().any(is_path)
    }
}

struct AccessLogLayer {
    filter: AccessLogFilter,
    key_redactor: QueryRedactor,
    next: NextResponder,
}

pub fn check(_: &Value, _: &mut Diagnostics) {}

pub fn wrap(
    _: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    if FormattedAccessLog::for_service(context).is_some() {
        return Ok(next);
    }
    let Some(filter) = AccessLogFilter::for_service(context) else {
        return Ok(next);
    };
    Ok(Arc::new(AccessLogLayer {
        filter,
        key_redactor: context.auth.key_redactor.clone(),
        next,
    }))
}

impl AccessLogLayer {
    async fn respond_and_log(&self, request: Box<ClientRequest>) -> Response<GatewayBody> {
        let started = Instant::now();
        let (method, uri) = (request.parts.method.clone(), request.parts.uri.clone());
        let client = request.client_ip;
        let response = self.next.respond(request).await;
        let query = self.key_redactor.redact(uri.query().unwrap_or_default());
        let line = AccessLogLine {
            path: decode(uri.path()).unwrap_or_default(),
            latency: started.elapsed(),
            status: response.status().as_u16(),
            query: redact_query(&query),
            method,
            client,
        };
        let is_skipped =
            response.extensions().get::<SkipAccessLog>().is_some() || self.filter.skips(uri.path());
        if !is_skipped {
            write_access_line(line);
            let errors = response.extensions().get::<AccessLogErrors>();
            for (index, error) in errors.iter().flat_map(|it| it.0.iter()).enumerate() {
                tracing::info!(target: LOG_TARGET, "Error #{:02}: {error}", index + 1);
            }
        }
        response
    }
}

impl Responder for AccessLogLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        if is_access_log_enabled() {
            self.respond_and_log(request).boxed()
        } else {
            self.next.respond(request)
        }
    }
}

/// An access log line in the format of gin, KrakenD's router.
struct AccessLogLine<'l> {
    path: std::borrow::Cow<'l, str>,
    query: std::borrow::Cow<'l, str>,
    method: Method,
    client: IpAddr,
    status: u16,
    latency: Duration,
}

impl Display for AccessLogLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = ZonedDateTime::now();
        let time = time.strftime("%Y/%m/%d - %H:%M:%S");
        let (status, latency) = (self.status, go_duration(self.latency));
        let (client, method) = (self.client.to_string(), self.method.as_str());
        write!(
            f,
            "[GIN] {time} | {status:>3} | {latency:>8} | {client:>15} | {method:<7}  "
        )?;
        match Some(&self.query).filter(|query| !query.is_empty()) {
            Some(query) => write!(f, "{:?}", format_args!("{}?{query}", self.path).to_string()),
            None => write!(f, "{:?}", self.path),
        }
    }
}

/// Formats a duration as Go does, truncated to the precision that gin uses.
fn go_duration(go_duration: Duration) -> String {
    let nanos = go_duration.as_nanos() as u64;
    let precision = match nanos {
        60_000_000_001.. => 10_000_000_000,
        1_000_000_001.. => 10_000_000,
        1_000_001.. => 10_000,
        _ => 1,
    };
    let truncated = Duration::from_nanos(nanos - nanos % precision);
    let mut text = String::with_capacity(12);
    // Writing to a String cannot fail.
    let _ = match truncated.as_secs() {
        seconds @ 3_600.. => {
            let (hours, rest) = (seconds / 3_600, seconds % 3_600);
            write!(text, "{hours}h{}m{}s", rest / 60, rest % 60)
        }
        seconds @ 60.. => write!(text, "{}m{}s", seconds / 60, seconds % 60),
        _ => write!(text, "{truncated:?}"),
    };
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_looks_as_gin_writes_it() {
        let uri: http::Uri = "/a%20b?x=%22&b=1".parse().expect("an address");
        let line = AccessLogLine {
            path: decode(uri.path()).expect("a path"),
            query: uri.query().unwrap_or_default().into(),
            method: Method::GET,
            client: [127, 0, 0, 1].into(),
            status: 500,
            latency: Duration::from_nanos(52_534_999),
        };
        let line = line.to_string();
        let (prefix, rest) = line.split_at("[GIN] 2026/12/24 - 12:14:44".len());
        assert!(prefix.starts_with("[GIN] 2"), "{line}");
        let expected = r#" | 500 |  52.53ms |       127.0.0.1 | GET      "/a b?x=%22&b=1""#;
        assert_eq!(rest, expected);
    }

    #[test]
    fn durations_look_as_go_writes_them() {
        for (nanos, expected) in [
            (66_545, "66.545µs"),
            (3_300_999, "3.3ms"),
            (1_219_999_999, "1.21s"),
            (75_000_000_000, "1m10s"),
            (3_600_000_000_000, "1h0m0s"),
        ] {
            assert_eq!(go_duration(Duration::from_nanos(nanos)), expected);
        }
    }
}
