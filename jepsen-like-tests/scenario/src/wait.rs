//! Polls for conditions, so that tests need no fixed sleeps.

use std::fmt::Display;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use tokio::signal::unix::{SignalKind, signal};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of polling a condition once.
pub enum PollResult<T> {
    /// The condition holds.
    Ready(T),
    /// The condition does not hold yet. The text describes the observed state.
    Pending(String),
}

impl PollResult<()> {
    /// Ready if `condition` holds, and otherwise pending with the `observed` state.
    pub fn ready_if(condition: bool, observed: impl Display) -> Self {
        if condition {
            return Self::Ready(());
        }
        Self::Pending(observed.to_string())
    }
}

/// Polls until the condition holds. An error from `poll` counts as pending, because the processes under test are killed and
/// restarted all the time.
///
/// # Errors
/// `timeout` elapsed. The error includes the last observed state.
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

/// Completes on Ctrl-C or SIGTERM.
pub async fn shutdown_signal() {
    let mut terminate = signal(SignalKind::terminate()).ok();
    let terminated = async {
        match &mut terminate {
            Some(terminate) => terminate.recv().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminated => {}
    }
}
