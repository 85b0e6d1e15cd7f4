//! Decodes the options of the `auth/*` namespaces as Go's JSON decoder does.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::features::option_reader::lowercased;
use crate::features::{Diagnostics, OptionNames};

/// The effect of a validator or signer whose options KrakenD cannot decode.
pub const REJECTS_ALL_REQUESTS: &str = "KrakenD starts, but responds to every request with 401";

/// The options that restrict access: omitting one makes a validator, signer or revoker more permissive.
const RESTRICTING_OPTIONS: [&str; 11] = [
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

/// Decodes options with case-insensitive names, treating `null` as absent. Options that cannot be decoded are reported as an
/// error, whose message names their `effect` in KrakenD.
pub fn decode_options<O: DeserializeOwned>(
    options: &Value,
    known: &[&str],
    effect: &str,
    diagnostics: &mut Diagnostics,
) -> Option<O> {
    let options = lowercased(options);
    diagnostics.unknown_options(
        &options,
        &OptionNames {
            known,
            restricting: &RESTRICTING_OPTIONS,
        },
    );
    let Value::Object(mut members) = options else {
        let message = if options.is_null() {
            format!(
                "the options are null, so {effect}; in YAML, indent them further than the name of the namespace"
            )
        } else {
            format!("the options are not an object, so {effect}; write them as one")
        };
        diagnostics.error("", message);
        return None;
    };
    members.retain(|name, _| known.contains(&name.as_str()));
    serde_json::from_value(Value::Object(members))
        .map_err(|error| {
            diagnostics.error(
                "",
                format!("these options cannot be decoded, so {effect}: {error}"),
            )
        })
        .ok()
}
