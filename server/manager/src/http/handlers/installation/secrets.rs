//! Fills in the secrets that a document only references.

use std::collections::BTreeMap;

use krakend_api as api;

use super::plan::invalid;
use crate::http::problem::ApiError;

/// What a plan does with the secrets of its document.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SecretHandling {
    /// For applying: a secret that is neither given nor stored is an error.
    Require,
    /// For a preview: such a secret gets a stand-in.
    Compare,
    /// For a caller who must not learn whether a guess is right: given secrets count as references.
    Ignore,
}

/// Replaces each reference in `desired` with the value in `stored`, and returns the fields' places.
pub fn fill_in(
    desired: &mut api::Installation,
    mut stored: api::Installation,
    handling: SecretHandling,
) -> Result<Vec<String>, ApiError> {
    let stored = stored.secrets_mut().into_iter();
    let stored: BTreeMap<_, _> = stored
        .map(|field| (field.path, field.value.clone()))
        .collect();
    let formats: BTreeMap<_, _> = desired
        .destinations
        .iter()
        .map(|(name, destination)| (name.clone(), destination.format.clone().unwrap_or_default()))
        .collect();
    let mut unchecked = Vec::new();
    for field in desired.secrets_mut() {
        if field.reference().is_none() && handling != SecretHandling::Ignore {
            continue;
        }
        let place = field.path.join(".");
        *field.value = match stored.get(&field.path) {
            Some(value) => value.clone(),
            None if handling == SecretHandling::Require => {
                let reference = &field.value;
                return Err(invalid(
                    &place,
                    format!("{reference} has no value, and the group has none to keep"),
                ));
            }
            None => stand_in(&field, formats.get(&field.path[1])).into(),
        };
        unchecked.push(place);
    }
    Ok(unchecked)
}

/// A value that passes the field's validation.
fn stand_in(field: &api::SecretField<'_>, destination_format: Option<&String>) -> &'static str {
    if field.is_url {
        return "https://unresolved.invalid";
    }
    if destination_format.is_some_and(|format| format.eq_ignore_ascii_case("pagerduty")) {
        return "00000000000000000000000000000000";
    }
    "whsec_00000000000000000000000000000000"
}
