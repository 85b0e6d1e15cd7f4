//! `--follow`: what comes, each thing once, also over managers that die.

mod events;
mod sse;

use std::time::Duration;

use http::StatusCode;

use super::{OutputFormat, error_report, output::ExitCodeError, response_error::ApiResponseError};

pub use events::events;

/// Between two looks, where nothing tells that there is something new.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What goes wrong meanwhile: told once, and borne while it may pass.
pub struct PollRetrier {
    output: OutputFormat,
    reported: bool,
}

impl PollRetrier {
    pub fn new(output: OutputFormat) -> Self {
        let reported = false;
        Self { output, reported }
    }

    /// Returns when it is time to try again.
    ///
    /// # Errors
    /// What no other try mends.
    pub async fn back_off(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        if is_permanent(&error) {
            return Err(error);
        }
        if !self.reported {
            error_report::print_error(&error, self.output);
            self.reported = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    pub fn reset(&mut self) {
        self.reported = false;
    }
}

/// A conflict passes: a node has no session while the leader changes.
pub fn is_permanent(error: &anyhow::Error) -> bool {
    const TRANSIENT_STATUSES: [StatusCode; 2] =
        [StatusCode::CONFLICT, StatusCode::TOO_MANY_REQUESTS];
    let api_error = error.downcast_ref::<ApiResponseError>();
    let has_permanent_status = |it: &ApiResponseError| {
        it.status.is_client_error() && !TRANSIENT_STATUSES.contains(&it.status)
    };
    error.is::<ExitCodeError>() || api_error.is_some_and(has_permanent_status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_is_retried_and_a_revoked_token_is_not() {
        let gives_up_on =
            |status| is_permanent(&ApiResponseError::from_response(status, b"").into());
        assert!(gives_up_on(StatusCode::UNAUTHORIZED) && gives_up_on(StatusCode::NOT_FOUND));
        assert!(
            !gives_up_on(StatusCode::SERVICE_UNAVAILABLE) && !gives_up_on(StatusCode::CONFLICT)
        );
        assert!(!is_permanent(&anyhow::anyhow!("the connection broke off")));
        assert!(
            is_permanent(&ExitCodeError::with_code(0, "")),
            "nobody reads any more"
        );
    }
}
