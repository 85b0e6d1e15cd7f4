//! Reading options as Go's decoder does.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::layers::options::lowercased;
use crate::layers::{Notes, OptionNames};

/// The options without which a validator, a signer or a revoker lets more through.
const RESTRICTING: [&str; 11] = [
    "audience",
    "issuer",
    "jwk_fingerprints",
    "keys_to_sign",
    "propagate_claims",
    "roles",
    "roles_key",
    "scopes",
    "scopes_key",
    "scopes_matcher",
    "token_keys",
];

/// Reads options whose names count in any case; `null` is as good as nothing. What has another type is refused, as KrakenD does.
pub fn read<O: DeserializeOwned + Default>(
    options: &Value,
    known: &[&str],
    notes: &mut Notes,
) -> O {
    let options = lowercased(options);
    notes.unknown_options(
        &options,
        &OptionNames {
            known,
            restricting: &RESTRICTING,
        },
    );
    let Value::Object(mut members) = options else {
        notes.error("", "the options must be an object");
        return O::default();
    };
    members.retain(|name, _| known.contains(&name.as_str()));
    serde_json::from_value(Value::Object(members)).unwrap_or_else(|error| {
        notes.error("", format!("KrakenD rejects these options: {error}"));
        O::default()
    })
}
