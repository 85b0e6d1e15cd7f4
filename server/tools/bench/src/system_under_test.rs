//! The interface that our managers and etcd share, so that both groups are started, loaded and killed in the same way.

use std::future::Future;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::process::MemberProcesses;

/// The number of members in a group.
pub const GROUP_SIZE: usize = 3;

/// How long a request under load may take before it counts as an error. This is no longer than the default of either system's
/// clients.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a group may take until every member serves.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// A group under measurement.
pub trait SystemUnderTest: Sync {
    type Client: BenchClient;

    /// The system's name in reports and messages.
    const NAME: &'static str;

    fn members(&self) -> &MemberProcesses;

    fn members_mut(&mut self) -> &mut MemberProcesses;

    /// Returns the index of the current leader.
    ///
    /// # Errors
    /// No member reports being the leader.
    fn leader(&self) -> impl Future<Output = Result<usize>> + Send;

    /// Connects client `number`, which has its own key or fleet, to one member.
    ///
    /// # Errors
    /// The member does not respond.
    fn connect(
        &self,
        member: usize,
        number: usize,
    ) -> impl Future<Output = Result<Self::Client>> + Send;
}

/// A client that sends one request at a time.
pub trait BenchClient: Send + 'static {
    /// Writes the next 256-byte value, which is durable on a majority when this returns.
    ///
    /// # Errors
    /// The response is an error, or does not arrive within `timeout`.
    fn write(&mut self, timeout: Duration) -> impl Future<Output = Result<()>> + Send;

    /// Reads the last value back with a linearizable read.
    ///
    /// # Errors
    /// The response is an error, has a different value, or does not arrive within `timeout`.
    fn read(&mut self, timeout: Duration) -> impl Future<Output = Result<()>> + Send;
}

/// Waits until there is a leader and a client can write and read through every member, which shows that none lags behind.
///
/// # Errors
/// The group is not ready within 90 seconds. The error includes that of the last attempt.
pub async fn ready<P: SystemUnderTest>(system: &mut P) -> Result<()> {
    let mut last_error = None;
    let waiting = async {
        loop {
            match probe_members(system).await {
                Ok(()) => return Ok(()),
                Err(error) => last_error = Some(error),
            }
            system.members_mut().expect_running()?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    match tokio::time::timeout(READY_TIMEOUT, waiting).await {
        Ok(ready) => ready,
        Err(_) => Err(last_error.unwrap_or_else(|| anyhow::anyhow!("nothing was answered")))
            .context(format!(
                "{}: not every member serves within {READY_TIMEOUT:?}",
                P::NAME
            )),
    }
}

async fn probe_members<P: SystemUnderTest>(system: &P) -> Result<()> {
    const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
    system.leader().await?;
    for member in 0..GROUP_SIZE {
        let mut client = system.connect(member, member).await?;
        client.write(PROBE_TIMEOUT).await?;
        client.read(PROBE_TIMEOUT).await?;
    }
    Ok(())
}
