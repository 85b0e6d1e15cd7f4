//! The documents of a fleet that teams share: checks a team's endpoints against its grant, and composes
//! them with the platform's part into an ordinary version. Everything here is a pure function.
//!
//! The checks prevent mistakes. Teams still share a process, so they are no defence against a team
//! that means harm.

mod composition;
mod declarations;
mod definition;
mod endpoints;
mod free_options;
mod grant;
mod required;
mod required_effect;
mod submitted;
#[cfg(test)]
mod tests;
mod unique_keys;

pub use composition::{Composition, CompositionError};
pub use declarations::{DeclarationError, scope_declarations};
pub use definition::{TeamDefinitionError, is_team_name, normalize_team};
pub use endpoints::TeamEndpoints;
pub use grant::{GrantChecker, Violation};
pub use required::bypassed_routes;
pub use submitted::{read_submitted, with_variables};
