//! Reading options as Go's decoder does.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::config::did_you_mean;
use crate::layers::Notes;

/// Reads options whose names count in any case; `null` is as good as nothing. What has another type is refused, as KrakenD does.
pub fn read<O: DeserializeOwned + Default>(
    options: &Value,
    known: &[&str],
    notes: &mut Notes,
) -> O {
    let Some(written) = options.as_object() else {
        notes.error("", "the options must be an object");
        return O::default();
    };
    let mut members = Map::new();
    for (name, value) in written.iter().filter(|(_, value)| !value.is_null()) {
        let lower = name.to_lowercase();
        if known.contains(&lower.as_str()) {
            members.insert(lower, value.clone());
        } else if let Some(near) = did_you_mean(name, known.iter().copied()) {
            let message = format!("KrakenD ignores the option {name:?}; did you mean {near:?}?");
            notes.error(format!("/{name}"), message);
        }
    }
    serde_json::from_value(Value::Object(members)).unwrap_or_else(|error| {
        notes.error("", format!("KrakenD rejects these options: {error}"));
        O::default()
    })
}
