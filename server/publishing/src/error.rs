//! The reasons why a document is not published.

use krakend_domain::{CommandError, Digest, FleetName, UploadChunk};
use krakend_gateway::ConfigReport;

use super::history::DroppedChanges;
use crate::document::DocumentError;

/// Why a check or a publication failed. `E` is the error of the caller's [`AdmissionContext`](super::AdmissionContext).
#[derive(Debug, thiserror::Error)]
pub enum PublishError<E> {
    #[error(transparent)]
    Admission(#[from] AdmissionError),
    /// The document has errors, or drops a protection.
    #[error("{0}")]
    Invalid(ConfigReport),
    /// Another version was published after `parent`.
    #[error("{rejection}")]
    StaleParent {
        parent: Option<Digest>,
        rejection: CommandError,
    },
    #[error(transparent)]
    DropsChanges(DroppedChanges),
    #[error(transparent)]
    Rejected(#[from] CommandError),
    #[error(transparent)]
    Document(#[from] DocumentError),
    /// A read, a write or the authorization failed. The outcome of a write may be indeterminate.
    #[error("{0}")]
    Context(E),
}

/// Why the fleet's nodes would not serve a document as written.
#[derive(Debug, thiserror::Error)]
pub enum AdmissionError {
    #[error(
        "the version uses {feature}, which krakend-node on {nodes} does not have: upgrade it there"
    )]
    MissingCapability {
        feature: &'static str,
        nodes: String,
    },
    #[error(
        "the version uses {feature}, which KrakenD CE on {nodes} ignores, so endpoints would be open or unlimited: change the engine first with `fleets gateway embedded --fleet {fleet}`"
    )]
    CommunityEdition {
        fleet: FleetName,
        feature: String,
        nodes: String,
    },
    #[error(
        "the version uses {feature}, which KrakenD on {nodes} ignores, so endpoints would lose that protection: change the engine first with `fleets gateway embedded --fleet {fleet}`"
    )]
    IgnoredByKrakend {
        fleet: FleetName,
        feature: String,
        nodes: String,
    },
    #[error(
        "this document is only the preview of a template that each node renders, so an edit here would have no effect: edit the template (`config export --dir DIR`), and publish that"
    )]
    EditedPreview,
    #[error("the fleet has no version {0} that your edit could have started from")]
    UnknownBase(u64),
    #[error("a team's base is the digest that `config export --team` prints, not a version")]
    MalformedBase,
    /// Holds a note on the newest change, if there is one.
    #[error(
        "a publication, a rollback or another prefix has changed the endpoints that you started from{0}: export them again, merge your edit, and name the new base"
    )]
    StaleBase(String),
    #[error(
        "teams share their rollouts, so only the fleet's policy and thresholds apply: leave out those options"
    )]
    SharedRollout,
    #[error("{0}")]
    UndeclaredLosses(crate::UndeclaredLosses),
    #[error(transparent)]
    Declaration(#[from] krakend_teams::DeclarationError),
    #[error("fleet {fleet} has no version {number}")]
    UnknownVersion { fleet: FleetName, number: u64 },
    #[error("version {number} is the newest of fleet {fleet}: there is nothing to roll back")]
    AlreadyNewest { fleet: FleetName, number: u64 },
    #[error("{0}")]
    NotComposable(String),
    #[error(
        "with all teams' endpoints the document has {0} bytes, which is more than `max_document_bytes` or the managers' memory allows"
    )]
    ComposedTooLarge(usize),
    #[error(
        "the team's endpoints have {0} bytes when compressed, and the limit is {max}: divide them among two teams", max = UploadChunk::MAX_BYTES
    )]
    TeamTooLarge(usize),
    #[error(
        "the template was rendered with another {name} than fleet {fleet} has: publish its directory with a command line of 0.4.0 or later, or promote it"
    )]
    RenderedWithOtherValue { fleet: FleetName, name: String },
}
