//! Turns what a caller submits into a change of a fleet: checks the document, composes it with the
//! other owners' parts, and proposes it.
//!
//! The group is reached only through [`AdmissionContext`] and [`PublishContext`], so the same code runs in a
//! manager and in the simulation of changes.

#![expect(
    async_fn_in_trait,
    reason = "each caller names its context, so a future is `Send` if that context's are"
)]

mod admission;
mod capabilities;
pub mod certificates;
mod composition;
mod context;
pub mod diff;
mod digests;
pub mod document;
mod edit;
mod edition;
mod engine_change;
mod error;
mod history;
mod ignored_features;
mod losses;
mod outages;
mod owner_source;
mod promotion;
mod protection_gaps;
mod publication;
mod queue;
mod revert;
mod rollback;
mod source;
mod submission;
mod team_copies;
mod team_draft;
mod template;
mod validation;
pub mod variables;

pub use admission::running_nodes;
pub use capabilities::required_capabilities;
pub use composition::{ComposeError, FleetComposer, pending_endpoints};
pub use context::{AdmissionContext, PublishContext};
pub use edition::unenforced_on_community_edition;
pub use engine_change::admit_change_to_krakend;
pub use error::{AdmissionError, PublishError};
pub use history::DroppedChanges;
pub use ignored_features::serving_edition;
pub use losses::UndeclaredLosses;
pub use promotion::{PromotedDraft, Promotion, PromotionError};
pub use protection_gaps::{definite_gaps, missing_proxies_advice, serving_gateways};
pub use publication::{Draft, DraftBase, Prediction, check, publish};
pub use queue::advance_queue;
pub use rollback::{restore, team_warnings, undo};
pub use submission::{Receipt, previous_receipt};
pub use team_draft::{TeamDraft, endpoints_base};
pub use validation::{require_fleet, validate_document};
