//! Requests to InfluxDB: as large as it takes them, and no sooner than it wants them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use krakend_connect::HttpsConnector;

use crate::{clock, settings::InfluxSettings};

const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const MAX_ANSWER: usize = 64 * 1024;
/// Nobody is waited for longer.
const LONGEST_WAIT: Duration = Duration::from_secs(24 * 3600);

/// It said when to come again.
#[derive(Debug, thiserror::Error)]
#[error("it answered {status} and asked to wait {} s: {said}", after.as_secs())]
pub struct Later {
    pub after: Duration,
    status: StatusCode,
    said: String,
}

/// Sends lines, and remembers how many bytes of them are taken at a time.
pub struct Sender {
    http: Client<HttpsConnector, Full<Bytes>>,
    settings: InfluxSettings,
    most_bytes: usize,
}

impl Sender {
    /// For `http` and `https`. The authorities are read once: a changed file takes a restart, as for every other client.
    pub fn new(settings: InfluxSettings) -> Result<Self> {
        let connector = HttpsConnector::new(settings.ca_file.as_deref(), "influx_ca_file")?;
        Ok(Self {
            http: Client::builder(TokioExecutor::new()).build(connector),
            settings,
            most_bytes: usize::MAX,
        })
    }

    /// Returns when all lines are taken, or refused for good. After an error the same lines may be sent again: a point replaces
    /// the one before it.
    pub async fn send(&mut self, mut lines: &str) -> Result<()> {
        while !lines.is_empty() {
            let piece = piece(lines, self.most_bytes);
            if self.post(piece).await? {
                lines = &lines[piece.len()..];
                continue;
            }
            if piece.lines().count() == 1 {
                tracing::warn!("InfluxDB rejects even a single point: {piece}");
                lines = &lines[piece.len()..];
                continue;
            }
            self.most_bytes = piece.len() / 2;
            tracing::info!(
                "InfluxDB rejected a request of {} bytes: limiting requests to {}",
                piece.len(),
                self.most_bytes
            );
        }
        Ok(())
    }

    /// False where it was too large.
    async fn post(&self, lines: &str) -> Result<bool> {
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(&self.settings.url)
            .header("content-type", "text/plain; charset=utf-8");
        if let Some(token) = self.token()? {
            request = request.header("authorization", token);
        }
        let request = request.body(Full::new(Bytes::copy_from_slice(lines.as_bytes())))?;
        let answer = tokio::time::timeout(ANSWER_WITHIN, self.http.request(request));
        let answer = answer.await.context("no answer within 30 s")??;
        let status = answer.status();
        if status == StatusCode::PAYLOAD_TOO_LARGE {
            return Ok(false);
        }
        let after = after(answer.headers());
        let body = Limited::new(answer.into_body(), MAX_ANSWER).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        let said: String = String::from_utf8_lossy(&body).chars().take(300).collect();
        if took_a_part(status, &said) {
            tracing::warn!(
                "InfluxDB stored some of the statistics and dropped the rest ({status}): {said}"
            );
            return Ok(true);
        }
        if let Some(after) = after.filter(|_| !status.is_success()) {
            return Err(Later {
                after,
                status,
                said,
            }
            .into());
        }
        ensure!(status.is_success(), "it answered {status}: {said}");
        Ok(true)
    }

    /// Read each time, so that a token can be changed without a restart.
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

/// Whole lines from the beginning: one, and more as long as they have at most `most` bytes together.
fn piece(lines: &str, most: usize) -> &str {
    if lines.len() <= most {
        return lines;
    }
    let bytes = lines.as_bytes();
    let last = bytes[..most].iter().rposition(|it| *it == b'\n');
    let end = last.or_else(|| bytes.iter().position(|it| *it == b'\n'));
    end.map_or(lines, |end| &lines[..=end])
}

/// `Retry-After`: seconds, or a date.
fn after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let wait = match value.parse::<u64>() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = jiff::fmt::rfc2822::parse(value).ok()?;
            let at_ms = u64::try_from(date.timestamp().as_millisecond()).ok()?;
            Duration::from_millis(at_ms.saturating_sub(clock::now_ms()))
        }
    };
    Some(wait.min(LONGEST_WAIT))
}

/// It refuses single points, those that are older than its bucket keeps among them, and keeps the others. The same points again would
/// be refused again, and nothing newer would ever be sent.
fn took_a_part(status: StatusCode, said: &str) -> bool {
    status == StatusCode::UNPROCESSABLE_ENTITY
        || status == StatusCode::BAD_REQUEST && said.contains("partial write")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_that_are_refused_for_good_do_not_hold_up_what_is_newer() {
        let dropped = "partial write: points beyond retention policy dropped=1";
        for (status, said, taken) in [
            (StatusCode::UNPROCESSABLE_ENTITY, "", true),
            (StatusCode::BAD_REQUEST, dropped, true),
            (StatusCode::BAD_REQUEST, "unable to parse", false),
            (StatusCode::UNAUTHORIZED, dropped, false),
            (StatusCode::SERVICE_UNAVAILABLE, "", false),
        ] {
            assert_eq!(took_a_part(status, said), taken, "{status} {said}");
        }
    }

    #[test]
    fn a_piece_has_whole_lines_and_at_least_one() {
        let lines = "one\ntwo\nthree\n";
        for (most, wanted) in [
            (100, lines),
            (14, lines),
            (13, "one\ntwo\n"),
            (4, "one\n"),
            (3, "one\n"),
            (0, "one\n"),
        ] {
            assert_eq!(piece(lines, most), wanted, "{most}");
        }
        assert_eq!(piece("no end", 2), "no end");
    }

    #[test]
    fn when_to_come_again_is_a_number_or_a_date() {
        let said = |value: &str| {
            let headers =
                HeaderMap::from_iter([(header::RETRY_AFTER, value.parse().expect("a value"))]);
            after(&headers).map(|it| it.as_secs())
        };
        assert_eq!(said("120"), Some(120));
        assert_eq!(said("99999999999"), Some(86_400));
        assert_eq!(said("Wed, 21 Oct 2015 07:28:00 GMT"), Some(0));
        assert_eq!(said("Fri, 21 Oct 2095 07:28:00 GMT"), Some(86_400));
        assert_eq!(said("soon"), None);
    }
}
