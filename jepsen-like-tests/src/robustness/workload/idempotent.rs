//! The `idempotent` workload, which retries writes with an Idempotency-Key.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::client::{RESPONSE_TIMEOUT, SendOutcome, WorkloadClient};
use super::register::{parse_publish_reply, publish_request, read};
use crate::http::HttpRequest;
use crate::robustness::history::{
    ClientAction, ObservedVersion, OperationOutcome, OperationOutput,
};

/// The most tokens that a client creates. The managers store at most 10,000.
const MAX_TOKENS: u64 = 6_000;

/// Creates tokens and publishes versions with Idempotency-Keys. Sometimes times out early on purpose, and retries on a random
/// manager with the same key until a response is definitive.
pub async fn run(client: WorkloadClient, mut rng: StdRng, stop: CancellationToken) {
    let mut created = 0;
    while !stop.is_cancelled() {
        if rng.random_bool(0.7) && created < MAX_TOKENS {
            created += 1;
            create_token(&client, created, &mut rng, &stop).await;
        } else {
            publish(&client, &mut rng, &stop).await;
        }
        let pause = Duration::from_millis(rng.random_range(20..150));
        let _ = tokio::time::timeout(pause, stop.cancelled()).await;
    }
}

/// The final result of a retried request.
struct RetryResult {
    reply: SendOutcome,
    manager: usize,
    /// Whether an earlier attempt may have taken effect. If so, a final failure or cancellation leaves the operation
    /// indeterminate.
    maybe_applied: bool,
}

/// Retries a request until a manager responds definitively or the run ends.
async fn send_until_definitive(
    client: &WorkloadClient,
    request: &HttpRequest,
    rng: &mut StdRng,
    stop: &CancellationToken,
) -> RetryResult {
    let mut maybe_applied = false;
    loop {
        let manager = client.context.random_manager(rng);
        let timeout = if rng.random_bool(0.3) {
            Duration::from_millis(rng.random_range(1..60))
        } else {
            RESPONSE_TIMEOUT
        };
        let reply = client.context.send(manager, request.clone(), timeout).await;
        let is_definitive = match reply.outcome() {
            OperationOutcome::Unexpected(_) => true,
            OperationOutcome::Indeterminate(_) => {
                maybe_applied = true;
                false
            }
            _ => false,
        };
        if is_definitive || stop.is_cancelled() {
            return RetryResult {
                reply,
                manager,
                maybe_applied,
            };
        }
        let pause = Duration::from_millis(rng.random_range(10..200));
        let _ = tokio::time::timeout(pause, stop.cancelled()).await;
    }
}

fn indeterminate_if(maybe_applied: bool, outcome: OperationOutcome) -> OperationOutcome {
    match outcome {
        OperationOutcome::Failed(reason) if maybe_applied => {
            OperationOutcome::Indeterminate(reason)
        }
        outcome => outcome,
    }
}

async fn create_token(
    client: &WorkloadClient,
    number: u64,
    rng: &mut StdRng,
    stop: &CancellationToken,
) {
    let context = &client.context;
    let name = format!("t{}-{number}", client.id);
    let body = json!({"name": name, "role": "viewer"});
    let key = format!("{:032x}", rng.random::<u128>());
    let request = HttpRequest::json("POST", "/v1/tokens", &body).header("idempotency-key", key);
    let id = context
        .recorder
        .invoke(client.id, 0, ClientAction::CreateToken { name });
    let result = send_until_definitive(client, &request, rng, stop).await;
    let token = |reply: &SendOutcome| Some(reply.json()?["id"].as_str()?.to_owned());
    let outcome = match token(&result.reply) {
        Some(id) => {
            let retry_id = if rng.random_bool(0.25) {
                let manager = context.random_manager(rng);
                token(&context.send(manager, request, RESPONSE_TIMEOUT).await)
            } else {
                None
            };
            OperationOutcome::Ok(OperationOutput::Token {
                id,
                again: retry_id,
            })
        }
        None => indeterminate_if(result.maybe_applied, result.reply.outcome()),
    };
    context.recorder.complete(id, result.manager, outcome);
}

async fn publish(client: &WorkloadClient, rng: &mut StdRng, stop: &CancellationToken) {
    let context = &client.context;
    let manager = context.random_manager(rng);
    let register = context.random_key(rng);
    let Some(parent) = read(client, manager, register, false).await else {
        return;
    };
    let value = context.unique_value();
    let action = ClientAction::Publish {
        key: register,
        parent: parent.as_ref().map(|parent: &ObservedVersion| parent.value),
        value,
        keyed: true,
    };
    let key = format!("{:032x}", rng.random::<u128>());
    let request = publish_request(register, value, parent.as_ref()).header("idempotency-key", key);
    let id = context.recorder.invoke(client.id, manager, action);
    let result = send_until_definitive(client, &request, rng, stop).await;
    let outcome = match parse_publish_reply(&result.reply) {
        Some((outcome, _)) => outcome,
        None => indeterminate_if(result.maybe_applied, result.reply.outcome()),
    };
    context.recorder.complete(id, result.manager, outcome);
}
