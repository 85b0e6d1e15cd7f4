//! KrakenD's flexible configuration: Go's `text/template` with Sprig, `marshal` and `include`.
//!
//! The `gotmpl` crate parses the templates, but this crate executes them. `gotmpl`'s executor
//! has no positions in run-time errors and no bound on time or memory, and its maps are
//! immutable, whereas Sprig's `set`, `unset` and `merge` change their argument.
//!
//! The crate reads neither files nor the process environment: the caller passes the sources and
//! settings, and a [`TemplateHost`] supplies variables and partials. `README.md` lists the functions,
//! the limits and the differences from Go.

mod budget;
mod compared_values;
mod context;
mod error;
mod executor;
mod format;
mod functions;
mod host;
mod named_inputs;
mod parse;
mod program;
mod rendering;
mod secrets;
mod settings_tracker;
mod value;
mod variable_uses;

pub use compared_values::ComparedValues;
pub use error::{SourcePosition, TemplateError, TemplateErrorKind};
pub use functions::{MAX_REGEX_BYTES, UNSUPPORTED_FUNCTIONS, supported_functions, translate_regex};
pub use host::{TemplateHost, TemplateVariable};
pub use program::{SourceFile, TemplateProgram};
pub use rendering::{
    DerivedSecret, MissingInclude, RenderOptions, RenderOutput, SettingsReference,
};
pub use variable_uses::{VariableUse, VariableUses};
