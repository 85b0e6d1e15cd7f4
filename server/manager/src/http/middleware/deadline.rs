//! Request deadlines, derived from the caller's timeout header.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use axum::{extract::Request, http::HeaderMap, middleware::Next, response::Response};

use crate::http::problem::ApiError;

/// The header with the caller's timeout in milliseconds. It is a duration rather than a timestamp, so clock skew does not matter.
pub const TIMEOUT_HEADER: &str = "x-request-timeout-ms";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_TIMEOUT_MS: u64 = 100;
const MAX_TIMEOUT_MS: u64 = 60_000;

/// The deadline that all steps of one request share.
struct SharedDeadline {
    /// The timeout that the caller specified, if any.
    timeout: Option<Duration>,
    /// Set by the first step that needs it, so the time that a slow caller takes to send the body does not count.
    deadline: Cell<Option<Instant>>,
}

tokio::task_local! {
    static SHARED_DEADLINE: SharedDeadline;
}

/// Middleware that gives all steps of a request (reads, upload chunks, the write) one deadline. Without it, each step would get
/// the caller's whole timeout. Do not use it for requests that act first and record the action afterwards.
pub async fn share_across_steps(request: Request, next: Next) -> Response {
    let headers = request.headers();
    let requested = headers
        .contains_key(TIMEOUT_HEADER)
        .then(|| parse_timeout(headers).ok());
    let shared = SharedDeadline {
        timeout: requested.flatten(),
        deadline: Cell::default(),
    };
    SHARED_DEADLINE.scope(shared, next.run(request)).await
}

/// The deadline by which the request must get its response. It is forwarded to the leader.
pub fn request_deadline(headers: &HeaderMap) -> Result<Instant, ApiError> {
    parse_timeout(headers).map(current_deadline)
}

/// The deadline for work before the first step, such as authentication. It does not start the shared deadline, because the body
/// may still be arriving. An invalid header is ignored here and rejected by the step that needs it.
pub fn for_authentication(headers: &HeaderMap) -> Instant {
    Instant::now() + parse_timeout(headers).unwrap_or(DEFAULT_TIMEOUT)
}

fn current_deadline(timeout: Duration) -> Instant {
    let from_now = Instant::now() + timeout;
    let stored = SHARED_DEADLINE.try_with(|shared| {
        let deadline = shared.deadline.get().unwrap_or(from_now);
        shared.deadline.set(Some(deadline));
        deadline
    });
    stored.unwrap_or(from_now)
}

/// Returns the deadline for the next step. If the caller specified no timeout, the default timeout restarts, because the group is
/// making progress and a large document has many chunks.
pub fn for_next_step() -> Instant {
    let timeout = SHARED_DEADLINE.try_with(|shared| {
        if shared.timeout.is_none() {
            shared.deadline.set(None);
        }
        shared.timeout
    });
    current_deadline(timeout.ok().flatten().unwrap_or(DEFAULT_TIMEOUT))
}

fn parse_timeout(headers: &HeaderMap) -> Result<Duration, ApiError> {
    let Some(value) = headers.get(TIMEOUT_HEADER) else {
        return Ok(DEFAULT_TIMEOUT);
    };
    let given = value.to_str().ok().and_then(|text| text.parse().ok());
    match given {
        Some(ms) if (MIN_TIMEOUT_MS..=MAX_TIMEOUT_MS).contains(&ms) => {
            Ok(Duration::from_millis(ms))
        }
        _ => Err(ApiError::bad_request(
            "bad-timeout",
            format!(
                "X-Request-Timeout-Ms is {value:?}: expected an integer from {MIN_TIMEOUT_MS} to {MAX_TIMEOUT_MS}"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<Duration> {
        let mut headers = HeaderMap::new();
        headers.insert(TIMEOUT_HEADER, text.parse().expect("a header"));
        parse_timeout(&headers).ok()
    }

    #[test]
    fn all_steps_of_a_request_have_the_time_that_its_caller_named() {
        let shared = |timeout| SharedDeadline {
            timeout,
            deadline: Cell::default(),
        };
        let run_steps = || {
            let first = current_deadline(DEFAULT_TIMEOUT);
            std::thread::sleep(Duration::from_millis(2));
            assert_eq!(current_deadline(DEFAULT_TIMEOUT), first);
            (first, for_next_step())
        };
        let (first, next) = SHARED_DEADLINE.sync_scope(shared(Some(DEFAULT_TIMEOUT)), run_steps);
        assert_eq!(next, first);
        let (first, next) = SHARED_DEADLINE.sync_scope(shared(None), run_steps);
        assert!(next > first, "nobody named one, and the group works");
    }

    #[test]
    fn a_timeout_is_bounded_and_anything_else_is_refused_by_name() {
        assert_eq!(parse_timeout(&HeaderMap::new()).ok(), Some(DEFAULT_TIMEOUT));
        assert_eq!(parse("100"), Some(Duration::from_millis(100)));
        assert_eq!(parse("60000"), Some(Duration::from_secs(60)));
        for bad in ["99", "60001", "5s", "-1", "", "1e3"] {
            assert_eq!(parse(bad), None, "{bad:?}");
        }
    }
}
