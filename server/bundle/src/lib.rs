//! A configuration that is more than one file, or that leaves values to the nodes.
//!
//! Its document has one more member, `@bundle`, which KrakenD would take for a comment: the [`Manifest`] names each file by its
//! SHA-256. So a version's digest covers its files, and whatever copies, compares or edits documents does the same for bundles. A
//! document without that member means what it says, letter for letter.
//!
//! Templates ([`Flexible`]) are rendered here too: for `run` and `check`, for publication ([`Previewer`]), and on each node
//! ([`NodeRendering`]).

pub mod files;
mod flexible;
pub mod krakend;
mod layout;
mod manifest;
mod markers;
mod node_rendering;
mod paths;
mod preview;
mod preview_document;
mod references;
mod required_variables;
mod resolve;
mod spec;
mod template_record;
#[cfg(test)]
mod tests;
mod undecided;

pub use flexible::{
    Flexible, FlexibleError, Gap, GapKind, Rendered, is_reserved_variable, is_secret_variable,
    is_trivial_value,
};
pub use krakend_template::{RenderOptions, Variable, VariableUse};
pub use layout::Layout;
pub use manifest::{FileRef, KEY, MAX_BYTES, Manifest};
pub use node_rendering::{NodeRendering, hide, preview_digest};
pub use paths::{for_each_file, inside};
pub use preview::{Preview, PreviewError, Previewer};
pub use references::{
    Kind, Reference, escape_values, has_reference, has_secret, replace_references,
};
pub use resolve::{Given, Machine, Resolved, resolve};
pub use spec::{Answered, Spec};
pub use template_record::TemplateRecord;
pub use undecided::is_undecided;
