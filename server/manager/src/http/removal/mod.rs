//! The gate for removals. It refuses one that would leave a dangling reference, and asks for a
//! confirmation of what the others lose.

mod consequences;
mod references;
#[cfg(test)]
mod tests;

use axum::http::{HeaderMap, StatusCode};
use krakend_api::CONFIRM_REMOVAL_HEADER;
use krakend_domain::{ClusterState, Command, Edit, ResourceKey};

use super::problem::ApiError;
pub use consequences::consequences;
pub use references::{ensure_no_inherited_rights, ensure_unreferenced};

/// A message names at most this many items of a list.
const MAX_NAMED: usize = 10;

/// Whether the edit can lose something. Other removals switch off a setting that can be switched on
/// again.
pub fn is_guarded(edit: &Edit) -> bool {
    matches!(
        edit,
        Edit::Team(..)
            | Edit::Remove(
                ResourceKey::Fleet(_)
                    | ResourceKey::Team(..)
                    | ResourceKey::Check(..)
                    | ResourceKey::Objective(..)
                    | ResourceKey::Destination(_)
                    | ResourceKey::SignInProvider(_)
                    | ResourceKey::SignInRule(_)
            )
    )
}

/// Applies the command to a copy of the state, and returns what it loses of the resource.
pub fn review(
    before: &ClusterState,
    resource: &ResourceKey,
    command: Command,
) -> Result<Vec<String>, ApiError> {
    // The request may be the retry of a removal, which must get its first response.
    if before.revision(resource).is_none() {
        return Ok(Vec::new());
    }
    let after = before.dry_run(command)?;
    ensure_unreferenced(before, &after, resource)?;
    Ok(consequences(before, &after, resource))
}

pub fn ensure_confirmed(headers: &HeaderMap, consequences: &[String]) -> Result<(), ApiError> {
    let confirmation = headers.get(CONFIRM_REMOVAL_HEADER);
    if consequences.is_empty() || confirmation.is_some_and(|value| value == "true") {
        return Ok(());
    }
    let detail = format!(
        "nothing was changed, because this needs a confirmation: {}. Pass --yes, or send `X-Confirm-Removal: true`",
        abridge(consequences, "; ")
    );
    let mut error = ApiError::new(StatusCode::CONFLICT, "unconfirmed-removal", detail);
    error.0.consequences = consequences.to_vec();
    Err(error)
}

fn abridge(items: &[String], separator: &str) -> String {
    let named = items[..items.len().min(MAX_NAMED)].join(separator);
    match items.len().saturating_sub(MAX_NAMED) {
        0 => named,
        more => format!("{named}{separator}and {more} more"),
    }
}
