//! Handlers that show the state's budget, and confirm a lower one.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{Command, WatchTopic};

use crate::{
    budget,
    http::{
        ApiContext,
        body::parse_json,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::WriteRequest,
    },
};

/// Get the size and the reach of the statistics, and the budget that limits them
#[utoipa::path(
    get,
    path = "/v1/budget",
    operation_id = "get_budget",
    params(common::Read),
    responses((status = 200, body = api::Budget)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Statistics]).await?;
    Ok(json_response(&view, budget::to_api(&view.state)))
}

/// Let a lower budget delete the oldest statistics; changes nothing unless a budget is unconfirmed
#[utoipa::path(
    post,
    path = "/v1/budget/confirm",
    operation_id = "post_budget_confirm",
    params(common::Write),
    request_body = api::BudgetConfirmation,
    responses((status = 200, body = api::Budget)),
)]
pub async fn confirm(write: WriteRequest, body: Bytes) -> Result<Response, ApiError> {
    let confirmation: api::BudgetConfirmation =
        parse_json(&body, "{\"statistics_bytes\": NUMBER}")?;
    let command = Command::ConfirmBudget {
        statistics_bytes: confirmation.statistics_bytes,
    };
    let fingerprint: [&[u8]; 2] = [b"POST budget confirm", &body];
    let written = write.propose(&fingerprint, command).await?;
    let body = write.api.group.inspect(budget::to_api);
    Ok(written.with_headers(Json(body).into_response()))
}
