//! The InfluxDB write client. It adapts to the server's request size limit and honours `Retry-After`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use krakend_connect::HttpClient;

use crate::{clock, settings::InfluxSettings};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// Upper bound on the delay that a `Retry-After` header can request.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(24 * 3600);

/// InfluxDB responded with an error status and a `Retry-After` header.
#[derive(Debug, thiserror::Error)]
#[error("it answered {status} and asked to wait {} s: {message}", after.as_secs())]
pub struct RetryAfterError {
    pub after: Duration,
    status: StatusCode,
    message: String,
}

/// Sends lines to InfluxDB, and remembers the request size that the server accepts.
pub struct InfluxClient {
    http: HttpClient,
    settings: InfluxSettings,
    max_request_bytes: usize,
}

impl InfluxClient {
    /// Supports `http` and `https`. The CA file is read once, so changing it requires a restart, as for every other client.
    pub fn new(settings: InfluxSettings) -> Result<Self> {
        let client = HttpClient::new(settings.ca_file.as_deref(), "influx_ca_file")?;
        Ok(Self {
            http: client,
            settings,
            max_request_bytes: usize::MAX,
        })
    }

    /// Returns once every line is accepted or permanently rejected. Retrying after an error is safe, because a resent point
    /// replaces the earlier one.
    pub async fn send(&mut self, mut lines: &str) -> Result<()> {
        while !lines.is_empty() {
            let chunk = next_chunk(lines, self.max_request_bytes);
            if self.post(chunk).await? {
                lines = &lines[chunk.len()..];
                continue;
            }
            if chunk.lines().count() == 1 {
                tracing::warn!("InfluxDB rejects even a single point: {chunk}");
                lines = &lines[chunk.len()..];
                continue;
            }
            self.max_request_bytes = chunk.len() / 2;
            tracing::info!(
                "InfluxDB rejected a request of {} bytes: limiting requests to {}",
                chunk.len(),
                self.max_request_bytes
            );
        }
        Ok(())
    }

    /// Sends one request. Returns `false` if the server rejected it as too large.
    async fn post(&self, lines: &str) -> Result<bool> {
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(&self.settings.url)
            .header("content-type", "text/plain; charset=utf-8");
        if let Some(token) = self.token()? {
            request = request.header("authorization", token);
        }
        let request = request.body(Full::new(Bytes::copy_from_slice(lines.as_bytes())))?;
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, self.http.request(request));
        let response = response.await.context("no answer within 30 s")??;
        let status = response.status();
        if status == StatusCode::PAYLOAD_TOO_LARGE {
            return Ok(false);
        }
        let after = parse_retry_after(response.headers());
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES)
            .collect()
            .await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        let message: String = String::from_utf8_lossy(&body).chars().take(300).collect();
        if is_partial_write(status, &message) {
            tracing::warn!(
                "InfluxDB stored some of the statistics and dropped the rest ({status}): {message}"
            );
            return Ok(true);
        }
        if let Some(after) = after.filter(|_| !status.is_success()) {
            return Err(RetryAfterError {
                after,
                status,
                message,
            }
            .into());
        }
        ensure!(status.is_success(), "it answered {status}: {message}");
        Ok(true)
    }

    /// Reads the token file for each request, so that the token can be changed without a restart.
    fn token(&self) -> Result<Option<HeaderValue>> {
        let Some(file) = &self.settings.token_file else {
            return Ok(None);
        };
        let secret = krakend_settings::read_token(file).context("influx_token_file")?;
        let mut value: HeaderValue = format!("Token {}", secret.text.trim()).parse()?;
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

/// Returns as many leading whole lines as fit into `max_bytes`, but at least one.
fn next_chunk(lines: &str, max_bytes: usize) -> &str {
    if lines.len() <= max_bytes {
        return lines;
    }
    let bytes = lines.as_bytes();
    let last = bytes[..max_bytes].iter().rposition(|it| *it == b'\n');
    let end = last.or_else(|| bytes.iter().position(|it| *it == b'\n'));
    end.map_or(lines, |end| &lines[..=end])
}

/// Parses the `Retry-After` header, which is a number of seconds or a date.
fn parse_retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let wait = match value.parse::<u64>() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = jiff::fmt::rfc2822::parse(value).ok()?;
            let at_ms = u64::try_from(date.timestamp().as_millisecond()).ok()?;
            Duration::from_millis(at_ms.saturating_sub(clock::now_ms()))
        }
    };
    Some(wait.min(MAX_RETRY_AFTER))
}

/// Whether InfluxDB stored some points and rejected others, such as those beyond the bucket's retention. A retry would be
/// rejected again and would block all newer points.
fn is_partial_write(status: StatusCode, message: &str) -> bool {
    status == StatusCode::UNPROCESSABLE_ENTITY
        || status == StatusCode::BAD_REQUEST && message.contains("partial write")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_that_are_refused_for_good_do_not_hold_up_what_is_newer() {
        let dropped = "partial write: points beyond retention policy dropped=1";
        for (status, message, expected) in [
            (StatusCode::UNPROCESSABLE_ENTITY, "", true),
            (StatusCode::BAD_REQUEST, dropped, true),
            (StatusCode::BAD_REQUEST, "unable to parse", false),
            (StatusCode::UNAUTHORIZED, dropped, false),
            (StatusCode::SERVICE_UNAVAILABLE, "", false),
        ] {
            assert_eq!(
                is_partial_write(status, message),
                expected,
                "{status} {message}"
            );
        }
    }

    #[test]
    fn a_chunk_has_whole_lines_and_at_least_one() {
        let lines = "one\ntwo\nthree\n";
        for (max_bytes, expected) in [
            (100, lines),
            (14, lines),
            (13, "one\ntwo\n"),
            (4, "one\n"),
            (3, "one\n"),
            (0, "one\n"),
        ] {
            assert_eq!(next_chunk(lines, max_bytes), expected, "{max_bytes}");
        }
        assert_eq!(next_chunk("no end", 2), "no end");
    }

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        let parse = |value: &str| {
            let headers =
                HeaderMap::from_iter([(header::RETRY_AFTER, value.parse().expect("a value"))]);
            parse_retry_after(&headers).map(|it| it.as_secs())
        };
        assert_eq!(parse("120"), Some(120));
        assert_eq!(parse("99999999999"), Some(86_400));
        assert_eq!(parse("Wed, 21 Oct 2015 07:28:00 GMT"), Some(0));
        assert_eq!(parse("Fri, 21 Oct 2095 07:28:00 GMT"), Some(86_400));
        assert_eq!(parse("soon"), None);
    }
}
