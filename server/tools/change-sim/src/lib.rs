//! Runs seeded sequences of changes through the real state machine, admission and planners in
//! virtual time, and holds what they do against a model of the promises.

mod content;
mod fleet;
mod group;
mod model;
mod observation;
mod planted;
mod promotion;
pub mod recording;
mod requests;
mod sequence;
mod step;

pub use model::Promise;
pub use planted::PlantedFault;
pub use sequence::{RunResult, Sequence};
