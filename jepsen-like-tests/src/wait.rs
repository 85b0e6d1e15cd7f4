//! Waiting for conditions, never for time.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a look at the world gave.
pub enum PollResult<T> {
    /// It is there.
    Ready(T),
    /// Not yet, and what was seen instead.
    Pending(String),
}

/// Looks until it is there. An error from `look` counts as not yet: programs under test are killed and restarted all the time.
///
/// # Errors
/// After `limit`, with what was seen last.
pub async fn until<T, F>(
    description: &str,
    timeout: Duration,
    mut poll: impl FnMut() -> F,
) -> Result<T>
where
    F: Future<Output = Result<PollResult<T>>>,
{
    let start = Instant::now();
    loop {
        let last = match poll().await {
            Ok(PollResult::Ready(value)) => return Ok(value),
            Ok(PollResult::Pending(last)) => last,
            Err(error) => format!("{error:#}"),
        };
        if start.elapsed() > timeout {
            bail!(
                "not within {} s: {description}; last seen: {last}",
                timeout.as_secs()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Milliseconds since `start`.
pub fn ms_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX)
}
