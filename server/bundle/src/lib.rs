//! A configuration that is more than one file, or that leaves values to the nodes.
//!
//! Its document has one more member, `@bundle`, which KrakenD would take for a comment: the [`Manifest`] names each file by its
//! SHA-256. So a version's digest covers its files, and whatever copies, compares or edits documents does the same for bundles. A
//! document without that member means what it says, letter for letter.
//!
//! Templates ([`Flexible`]) are rendered here too: for `run` and `check`, for publication ([`Previewer`]), and on each node
//! ([`NodeRendering`]).

pub mod files;
mod flexible_config;
pub mod krakend;
mod layout;
mod manifest;
mod markers;
mod node_dependent_findings;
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

pub use flexible_config::{
    FlexibleConfig, FlexibleConfigError, MissingInput, MissingInputKind, RenderedTemplate,
    is_reserved_variable, is_secret_variable, is_trivial_value,
};
pub use krakend_template::{RenderOptions, TemplateVariable, VariableUse};
pub use layout::TemplateLayout;
pub use manifest::{BundleManifest, FileRef, MANIFEST_KEY, MAX_BUNDLE_BYTES};
pub use node_dependent_findings::depends_on_node_values;
pub use node_rendering::{NodeRendering, preview_digest, redact_secrets};
pub use paths::{bundle_relative_path, for_each_file};
pub use preview::{PreviewError, TemplatePreview, TemplatePreviewer};
pub use references::{
    ReferenceKind, VariableReference, escape_values, has_reference, has_secret, replace_references,
};
pub use resolve::{NodeEnvironment, ResolvedDocument, VariableValue, resolve};
pub use spec::{ActualResponse, TestSpec};
pub use template_record::TemplateRecord;
