//! Runs a version's test specs against a trial gateway that receives no client traffic.

use std::net::SocketAddr;

use krakend_bundle::{ActualResponse, TestSpec};

use super::{ConfigRefusedError, trial};

const MAX_BODY_BYTES: usize = 16 << 20;
/// The run stops after this many failures, because further ones add little information.
const MAX_REPORTED_FAILURES: usize = 5;

/// Runs the specs sequentially in name order, because a spec may depend on the effects of an earlier one.
pub(super) async fn run(
    specs: &[(String, TestSpec)],
    gateway: SocketAddr,
) -> Result<(), ConfigRefusedError> {
    let mut failures = Vec::new();
    for (name, spec) in specs {
        let outcome = trial::send(&spec.request, gateway, MAX_BODY_BYTES).await;
        let difference = if outcome.is_truncated {
            Some(format!("the body has over {MAX_BODY_BYTES} bytes"))
        } else {
            outcome
                .error
                .or_else(|| difference(spec, &outcome.response))
        };
        failures.extend(difference.map(|it| format!("{name} fails: {it}")));
        if failures.len() == MAX_REPORTED_FAILURES {
            break;
        }
    }
    match failures.join("\n") {
        text if text.is_empty() => Ok(()),
        text => Err(ConfigRefusedError { text }),
    }
}

fn difference(spec: &TestSpec, response: &ActualResponse) -> Option<String> {
    let hide = |text: &str| krakend_log::redact(text).into_owned();
    spec.difference(response, &hide).or_else(|| {
        let schema = match jsonschema::options().build(spec.expected.schema.as_ref()?) {
            Ok(schema) => schema,
            Err(error) => return Some(format!("its schema cannot be read: {error}")),
        };
        let Ok(body) = serde_json::from_slice(&response.body) else {
            return Some("the body is no JSON".into());
        };
        let error = schema.validate(&body).err()?;
        Some(format!(
            "the body does not match the schema: {}",
            error.masked()
        ))
    })
}
