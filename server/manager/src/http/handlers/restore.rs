//! Handlers for the review of a restore.

use std::sync::Arc;

use axum::{extract::State, response::Response};
use krakend_api as api;
use krakend_domain::{IdentityCommand, WatchTopic};

use super::sign_in::identity_command;
use crate::{
    http::{
        ApiContext,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::WriteRequest,
    },
    restore_review,
};

/// List what the last restore has brought back, until it is confirmed
#[utoipa::path(
    get,
    path = "/v1/restore-review",
    operation_id = "get_restore_review",
    params(common::Read),
    responses((status = 200, body = api::RestoreReview)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens, WatchTopic::Nodes]).await?;
    Ok(json_response(&view, restore_review::review(&view.state)))
}

/// Confirm that the last restore has been reviewed
///
/// This ends the incident `restore-unreviewed`, and the suspension of the backup's tokens and sign-in rules.
#[utoipa::path(
    post,
    path = "/v1/restore-review/confirm",
    operation_id = "confirm_restore",
    params(common::Write),
    responses((status = 204, description = "No restore awaits review")),
)]
pub async fn confirm(write: WriteRequest) -> Result<Response, ApiError> {
    let command = identity_command(IdentityCommand::ConfirmRestore);
    let written = write.propose(&[b"POST confirm restore"], command).await?;
    Ok(written.no_content())
}
