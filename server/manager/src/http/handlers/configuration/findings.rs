//! Converts validation findings to API types.

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::Decision;
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::{http::problem::ApiError, publishing::Prediction};

/// Query parameters for checking a configuration.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ConfigCheckQuery {
    /// If `true`, the response is an object that also summarises the findings by kind.
    #[serde(default)]
    #[param(default = false)]
    summary: bool,
    /// The body has only this team's endpoints
    pub team: Option<String>,
    /// With `team`, the `base` of the team's publication
    pub team_base: Option<String>,
}

/// Converts a report to its API form: each individual finding, and a summary by kind.
pub fn to_api_report(report: &ConfigReport) -> api::Checked {
    let summary = report.summary.iter().map(|kind| api::FindingSummary {
        first: finding(&kind.first),
        count: kind.count as u64,
    });
    api::Checked {
        findings: report.findings.iter().map(finding).collect(),
        summary: summary.collect(),
        prediction: None,
    }
}

/// The response to a check that found no error.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub enum CheckOutput {
    List(Vec<api::Finding>),
    WithSummary(api::Checked),
}

pub fn to_api_prediction(prediction: &Prediction) -> api::Prediction {
    let (outcome, message) = match &prediction.decision {
        _ if prediction.lacks_declarations => (
            "refused",
            "would be refused, because these losses are not declared".into(),
        ),
        Ok(Decision::Unchanged(_)) => ("unchanged", "would change nothing".into()),
        Ok(Decision::Withdraw) => (
            "withdraws",
            "would end its owner's pending change, because this content serves".into(),
        ),
        Ok(Decision::AtOnce) => ("at-once", "would go to all nodes at once".into()),
        Ok(Decision::AwaitApproval) => ("awaits-approval", "would wait for approval".into()),
        Ok(Decision::Wait(blocker)) => ("queued", format!("would wait, because {blocker}")),
        Ok(Decision::RollOut) => ("rolls-out", "would begin a rollout".into()),
        Err(_) => ("refused", "would be refused".into()),
    };
    api::Prediction {
        outcome: outcome.into(),
        message: format!("publishing it now {message}"),
    }
}

pub fn check_response(prediction: &Prediction, query: &ConfigCheckQuery) -> Response {
    let mut checked = to_api_report(&prediction.warnings);
    checked.prediction = Some(to_api_prediction(prediction));
    let body = if query.summary {
        CheckOutput::WithSummary(checked)
    } else {
        CheckOutput::List(checked.findings)
    };
    Json(body).into_response()
}

/// The 422 error for an invalid document, with its findings.
pub fn invalid_configuration_error(report: &ConfigReport) -> ApiError {
    let checked = to_api_report(report);
    let first = checked.findings.iter().find(|it| it.severity == "error");
    let first = first.map(|f| format!("line {}, column {}: {}", f.line, f.column, f.message));
    let mut error = ApiError::new(
        StatusCode::UNPROCESSABLE_ENTITY,
        "invalid-configuration",
        first.unwrap_or_default(),
    );
    error.0.findings = checked.findings;
    error.0.summary = checked.summary;
    error
}

fn finding(finding: &Finding) -> api::Finding {
    api::Finding {
        severity: match finding.severity {
            FindingSeverity::Error => "error".into(),
            FindingSeverity::Warning => "warning".into(),
        },
        code: finding.code.into(),
        pointer: finding.pointer.clone(),
        line: finding.line as u64,
        column: finding.column as u64,
        message: finding.message.clone(),
    }
}
