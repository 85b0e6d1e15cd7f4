//! Checks and publishes documents in a simulated cluster, with the code of a manager.

use std::cell::RefCell;
use std::convert::Infallible;

use bytes::Bytes;
use krakend_domain::{
    ChangeKind, ChangeRequest, ClusterState, Command, CommandOutput, FleetName, Millis, Owner,
    Precondition, Submitter,
};
use krakend_gateway::KrakendCheckResult;
use krakend_judge_bench::SimulatedCluster;
use krakend_publishing::{AdmissionContext, Draft, PublishContext, PublishError};
use uuid::Uuid;

pub type Refusal = PublishError<Infallible>;

pub struct Publisher<'c>(RefCell<&'c mut SimulatedCluster>);

pub struct Written(CommandOutput);

impl AsRef<CommandOutput> for Written {
    fn as_ref(&self) -> &CommandOutput {
        &self.0
    }
}

impl<'c> Publisher<'c> {
    pub fn new(cluster: &'c mut SimulatedCluster) -> Self {
        Self(RefCell::new(cluster))
    }

    /// The warnings of `config check` about what the document does to clients.
    pub async fn consequences(&self, document: &Bytes) -> Vec<String> {
        let Ok(prediction) = krakend_publishing::check(self, &self.draft(document), true).await
        else {
            return Vec::new();
        };
        let warnings = prediction.warnings.findings.into_iter();
        let codes = ["lost-input", "lost-protection", "new-host"];
        let consequences = warnings.filter(|warning| codes.contains(&warning.code));
        consequences.map(|warning| warning.message).collect()
    }

    pub async fn publish(&self, document: &Bytes) -> Result<(), Box<Refusal>> {
        krakend_publishing::publish(self, &self.draft(document)).await?;
        Ok(())
    }

    fn draft(&self, document: &Bytes) -> Draft {
        let fleet = FleetName::default_fleet();
        let parent = self.inspect(|state| Some(state.newest_version(&fleet)?.digest));
        Draft {
            fleet,
            body: document.clone(),
            request: ChangeRequest::new(ChangeKind::Publish(Owner::Platform), "pipeline"),
            parent,
            base: None,
            allow_warnings: parent.is_none(),
        }
    }
}

impl AdmissionContext for Publisher<'_> {
    type Error = Infallible;

    fn inspect<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T {
        read(&self.0.borrow().state)
    }

    async fn latest_state(&self) -> Result<ClusterState, Refusal> {
        Ok(self.inspect(ClusterState::clone))
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        Ok(job())
    }

    async fn check_with_krakend(
        &self,
        _: &FleetName,
        _: &[u8],
    ) -> Result<KrakendCheckResult, String> {
        Err("the recording has run KrakenD's check".into())
    }

    fn has_room_for(&self, _: &[u8]) -> bool {
        true
    }

    fn now_ms(&self) -> Millis {
        self.0.borrow().now
    }

    fn submitter(&self, _: &ClusterState, _: &FleetName) -> Submitter {
        Submitter::default()
    }
}

impl PublishContext for Publisher<'_> {
    type Write = Written;

    async fn previous_result(&self) -> Result<Option<Written>, Refusal> {
        Ok(None)
    }

    async fn upload(&self, _: Bytes) -> Result<Uuid, Refusal> {
        unreachable!("a suite's document fits into a log entry")
    }

    fn discard_upload(&self, _: Option<Uuid>) {}

    async fn propose(&self, _: Option<Precondition>, command: Command) -> Result<Written, Refusal> {
        Ok(Written(self.0.borrow_mut().try_apply(command)?))
    }
}
