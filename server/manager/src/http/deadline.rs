//! How long a caller waits.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use axum::{extract::Request, http::HeaderMap, middleware::Next, response::Response};

use super::problem::Failure;

/// Milliseconds after which the caller wants an answer. A length and no date, so no clocks are compared.
pub const HEADER: &str = "x-request-timeout-ms";
const DEFAULT: Duration = Duration::from_secs(10);
const MIN_MS: u64 = 100;
const MAX_MS: u64 = 60_000;

/// What the steps of one request have together.
struct Steps {
    /// What the caller named.
    within: Option<Duration>,
    /// Since the first step that asked: what a slow caller takes to send its document does not count.
    until: Cell<Option<Instant>>,
}

tokio::task_local! {
    static STEPS: Steps;
}

/// For requests that take several steps: reads, pieces of a document, the write. Without it each would wait as long as the caller
/// wants to wait for all. Not for those that first do something and then write it down.
pub async fn for_all_steps(request: Request, next: Next) -> Response {
    let headers = request.headers();
    let named = headers.contains_key(HEADER).then(|| timeout(headers).ok());
    let steps = Steps {
        within: named.flatten(),
        until: Cell::default(),
    };
    STEPS.scope(steps, next.run(request)).await
}

/// When a request must be answered; it travels on to the leader.
pub fn deadline(headers: &HeaderMap) -> Result<Instant, Failure> {
    timeout(headers).map(until)
}

/// The same for who asks before the first step, such as for whoever shows a token: a body that is still to come has its own time. A
/// header that cannot be read is refused by what needs it.
pub fn before_all_steps(headers: &HeaderMap) -> Instant {
    Instant::now() + timeout(headers).unwrap_or(DEFAULT)
}

fn until(within: Duration) -> Instant {
    let anew = Instant::now() + within;
    let known = STEPS.try_with(|steps| {
        let until = steps.until.get().unwrap_or(anew);
        steps.until.set(Some(until));
        until
    });
    known.unwrap_or(anew)
}

/// The deadline after one more step was done. Who named no time has the usual one again: the group works, and a large document has
/// many pieces.
pub fn next_step() -> Instant {
    let within = STEPS.try_with(|steps| {
        if steps.within.is_none() {
            steps.until.set(None);
        }
        steps.within
    });
    until(within.ok().flatten().unwrap_or(DEFAULT))
}

fn timeout(headers: &HeaderMap) -> Result<Duration, Failure> {
    let Some(value) = headers.get(HEADER) else {
        return Ok(DEFAULT);
    };
    let given = value.to_str().ok().and_then(|text| text.parse().ok());
    match given {
        Some(ms) if (MIN_MS..=MAX_MS).contains(&ms) => Ok(Duration::from_millis(ms)),
        _ => Err(Failure::bad_request(
            "bad-timeout",
            format!(
                "X-Request-Timeout-Ms is {value:?}: expected an integer from {MIN_MS} to {MAX_MS}"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Option<Duration> {
        let mut headers = HeaderMap::new();
        headers.insert(HEADER, text.parse().expect("a header"));
        timeout(&headers).ok()
    }

    #[test]
    fn all_steps_of_a_request_have_the_time_that_its_caller_named() {
        let steps = |within| Steps {
            within,
            until: Cell::default(),
        };
        let look = || {
            let first = until(DEFAULT);
            std::thread::sleep(Duration::from_millis(2));
            assert_eq!(until(DEFAULT), first);
            (first, next_step())
        };
        let (first, next) = STEPS.sync_scope(steps(Some(DEFAULT)), look);
        assert_eq!(next, first);
        let (first, next) = STEPS.sync_scope(steps(None), look);
        assert!(next > first, "nobody named one, and the group works");
    }

    #[test]
    fn a_timeout_is_bounded_and_anything_else_is_refused_by_name() {
        assert_eq!(timeout(&HeaderMap::new()).ok(), Some(DEFAULT));
        assert_eq!(of("100"), Some(Duration::from_millis(100)));
        assert_eq!(of("60000"), Some(Duration::from_secs(60)));
        for bad in ["99", "60001", "5s", "-1", "", "1e3"] {
            assert_eq!(of(bad), None, "{bad:?}");
        }
    }
}
