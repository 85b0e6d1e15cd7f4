//! `--follow`: what comes, each thing once, also over managers that die.

mod events;
mod messages;

use std::time::Duration;

use http::StatusCode;

use super::{Output, failure, output::Ended, refused::Refused};

pub use events::events;

/// Between two looks, where nothing tells that there is something new.
pub const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What goes wrong meanwhile: told once, and borne while it may pass.
pub struct Trouble {
    output: Output,
    told: bool,
}

impl Trouble {
    pub fn new(output: Output) -> Self {
        let told = false;
        Self { output, told }
    }

    /// Returns when it is time to try again.
    ///
    /// # Errors
    /// What no other try mends.
    pub async fn bear(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        if is_lasting(&error) {
            return Err(error);
        }
        if !self.told {
            failure::tell(&error, self.output);
            self.told = true;
        }
        tokio::time::sleep(LOOK_EVERY).await;
        Ok(())
    }

    pub fn is_over(&mut self) {
        self.told = false;
    }
}

/// A conflict passes: a node has no session while the leader changes.
pub fn is_lasting(error: &anyhow::Error) -> bool {
    const PASSING: [StatusCode; 2] = [StatusCode::CONFLICT, StatusCode::TOO_MANY_REQUESTS];
    let refused = error.downcast_ref::<Refused>();
    let lasts = |it: &Refused| it.status.is_client_error() && !PASSING.contains(&it.status);
    error.is::<Ended>() || refused.is_some_and(lasts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_is_borne_and_a_revoked_token_is_not() {
        let refused = |status| is_lasting(&Refused::read(status, b"").into());
        assert!(refused(StatusCode::UNAUTHORIZED) && refused(StatusCode::NOT_FOUND));
        assert!(!refused(StatusCode::SERVICE_UNAVAILABLE) && !refused(StatusCode::CONFLICT));
        assert!(!is_lasting(&anyhow::anyhow!("the connection broke off")));
        assert!(is_lasting(&Ended::with(0, "")), "nobody reads any more");
    }
}
