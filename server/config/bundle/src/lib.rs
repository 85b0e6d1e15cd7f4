//! Configuration bundles: configurations that consist of several files, or that leave values for the nodes to fill in.
//!
//! A bundle's document has an extra member, `@bundle`, which KrakenD would treat as a comment. It holds the [`BundleManifest`],
//! which identifies each file by its SHA-256. A version's digest therefore covers its files, and any code that copies, compares
//! or edits documents also works for bundles. A document without that member is taken literally.
//!
//! This crate also renders templates ([`FlexibleConfig`]): for `run` and `check`, for publication ([`TemplatePreviewer`]), and on
//! each node ([`NodeRendering`]).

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
mod resolve_error;
mod spec;
mod template_record;
mod template_version;
#[cfg(test)]
mod tests;

pub use flexible_config::{
    FlexibleConfig, FlexibleConfigError, MissingInput, MissingInputKind, RenderedTemplate,
    is_reserved_variable, is_secret_value, is_secret_variable, is_trivial_value,
};
pub use krakend_template::{RenderOptions, TemplateVariable, VariableUse};
pub use layout::TemplateLayout;
pub use manifest::{
    BundleManifest, FileRef, MANIFEST_KEY, MAX_BUNDLE_BYTES, ManifestError, TEAM_SPECS_DIR,
};
pub use node_dependent_findings::depends_on_node_values;
pub use node_rendering::{NodeRendering, preview_digest, redact_secrets};
pub use paths::{bundle_relative_path, for_each_file};
pub use preview::{PreviewError, TemplatePreview, TemplatePreviewer};
pub use references::{
    ReferenceKind, VariableReference, child_pointer, escape_literal, escape_values,
    fill_in_defaults, fill_in_some, for_each_fillable, has_reference, has_secret, is_valid_name,
    needs_filling, references_in, replace_references, text_with_defaults,
};
pub use resolve::{NodeEnvironment, ResolvedDocument, VariableValue, resolve};
pub use resolve_error::{ResolveError, RestoreReferencesError};
pub use spec::{ActualResponse, SpecError, SpecRequest, TestSpec};
pub use template_record::{RenderInputs, TemplateRecord};
pub use template_version::{StoredTemplate, StoredTemplateError, TemplateVersion};
