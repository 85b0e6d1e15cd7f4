//! Support for `--follow`: prints each new item exactly once, even across manager failures.

use std::time::Duration;

use http::StatusCode;

use super::{
    error_report,
    output::{ExitCodeError, OutputFormat},
    response_error::ApiResponseError,
};

/// The polling interval for sources that do not push updates.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Handles errors during `--follow`: reports an outage once, and retries as long as the error may be transient.
pub struct PollRetrier {
    output: OutputFormat,
    reported: bool,
}

impl PollRetrier {
    pub fn new(output: OutputFormat) -> Self {
        let reported = false;
        Self { output, reported }
    }

    /// Reports the first error of an outage, then sleeps until it is time to retry.
    ///
    /// # Errors
    /// Returns `error` if it is permanent.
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

/// Whether retrying cannot help. A 409 Conflict is transient, because a node has no session during a leader change.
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
