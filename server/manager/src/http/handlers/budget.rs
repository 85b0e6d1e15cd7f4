//! Handlers that show the state's budget, and confirm a lower one.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{Command, WatchTopic};

use super::tokens::parse_json;
use crate::{
    budget,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        write,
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
pub async fn confirm(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let confirmation: api::BudgetConfirmation =
        parse_json(&body, "{\"statistics_bytes\": NUMBER}")?;
    let command = Command::ConfirmBudget {
        statistics_bytes: confirmation.statistics_bytes,
    };
    let fingerprint: [&[u8]; 2] = [b"POST budget confirm", &body];
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
    let body = api.group.inspect(budget::to_api);
    Ok(written.with_headers(Json(body).into_response()))
}
