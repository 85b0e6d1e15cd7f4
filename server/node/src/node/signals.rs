//! The signals that stop a gateway, and the delay before it closes its port.

use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals that arrive within this window count as one stop request.
const DEBOUNCE_WINDOW: Duration = Duration::from_secs(1);

/// How long a gateway keeps serving, without being ready, because balancers still send new
/// connections. Only SIGINT, which comes from a person at a terminal, stops it at once.
pub fn shutdown_delay(cause: &str, configured: Duration) -> Option<Duration> {
    if cause == "SIGINT" || configured.is_zero() {
        return None;
    }
    tracing::info!("{cause}: not ready any more, and serving for another {configured:?}");
    Some(configured)
}

/// Listens for SIGTERM and SIGINT.
pub struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl ShutdownSignals {
    pub fn new() -> anyhow::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// Waits for a deliberate second signal. A single stop request may be delivered twice, to the process and to its group.
    pub async fn next_distinct(&mut self) -> &'static str {
        let first = Instant::now();
        loop {
            let name = self.next().await;
            if first.elapsed() >= DEBOUNCE_WINDOW {
                return name;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stop_but_an_interrupt_gives_notice() {
        let delay = Duration::from_secs(5);
        let delays = ["SIGTERM", "leave", "SIGINT"].map(|cause| shutdown_delay(cause, delay));
        assert_eq!(delays, [Some(delay), Some(delay), None]);
    }
}
