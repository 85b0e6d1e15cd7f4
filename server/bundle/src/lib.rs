//! A configuration that is more than one file, or that leaves values to the nodes.
//!
//! Its document has one more member, `@bundle`, which KrakenD would take for a comment: the [`Manifest`] names each file by its
//! SHA-256. So a version's digest covers its files, and whatever copies, compares or edits documents does the same for bundles. A
//! document without that member means what it says, letter for letter.

mod manifest;
mod paths;
mod references;
mod resolve;
mod spec;
pub mod template;

pub use manifest::{FileRef, KEY, MAX_BYTES, Manifest};
pub use paths::{for_each_file, inside};
pub use references::{Kind, Reference, has_reference, has_secret};
pub use resolve::{Given, Machine, Resolved, resolve};
pub use spec::{Answered, Spec};
