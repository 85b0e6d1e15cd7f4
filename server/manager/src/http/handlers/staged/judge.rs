//! Converts the judge's thresholds and exclusions to and from their API form, for a fleet and for a single rollout.

use std::str::FromStr;

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Edit, ExpectedFinding, JudgeOptions, JudgeSettings, PolicyError, ResourceKey,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::options::bad_policy;
use crate::http::{
    kind::{FLEET, Kind, KindRead, KindWrite, ResourceId, ViewContext},
    openapi::common,
    problem::ApiError,
};

pub struct JudgeKind;

impl Kind for JudgeKind {
    type Spec = api::JudgeSettings;
    type View = api::JudgeSettings;

    const PLACE: &'static [&'static str] = &["fleets", FLEET, "judge"];

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Judge(id.fleet)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        let settings = &state.fleet_judge(&id.fleet).settings;
        if *settings == JudgeSettings::default() {
            return None;
        }
        Some(to_api_settings(settings))
    }

    fn edit(_: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        Ok(Edit::Judge(id.fleet, parse_settings(&spec)?))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        Some(Self::stored(&context.state, &context.id).unwrap_or_default())
    }
}

const PPM_PER_POINT: f64 = 10_000.0;

/// Query parameters that configure the judge for one rollout.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct JudgeOptionsQuery {
    /// Expected findings, separated by commas, each `FINDING[:ENDPOINT]` as in a diff's `declarable` and `consequences`
    expect: Option<String>,
    /// Endpoints to exclude in addition to the fleet's, separated by commas; see `JudgeSettings`
    exclude: Option<String>,
    /// Overrides the `JudgeSettings` field of the same name for this rollout
    #[param(minimum = 0, maximum = 100)]
    error_margin: Option<f64>,
    /// Overrides the `JudgeSettings` field of the same name for this rollout
    #[param(minimum = 0, maximum = 100)]
    client_error_margin: Option<f64>,
    /// Overrides the `JudgeSettings` field of the same name for this rollout
    #[param(minimum = 1, maximum = 1000)]
    latency_factor: Option<f64>,
    /// Overrides the `JudgeSettings` field of the same name for this rollout
    latency_margin_ms: Option<u32>,
    /// Overrides the `JudgeSettings` field of the same name for this rollout
    #[param(minimum = 1)]
    min_requests: Option<u32>,
    /// Overrides the `JudgeSettings` field of the same name for this rollout
    #[param(maximum = 86400)]
    warm_up_s: Option<u64>,
}

impl JudgeOptionsQuery {
    pub fn into_options(self) -> Result<JudgeOptions, ApiError> {
        let expected = parse_expectations(self.expect.as_deref())?;
        let options = JudgeOptions {
            expected,
            settings: parse_settings(&api::JudgeSettings {
                error_margin: self.error_margin,
                client_error_margin: self.client_error_margin,
                latency_factor: self.latency_factor,
                latency_margin_ms: self.latency_margin_ms,
                min_requests: self.min_requests,
                warm_up_s: self.warm_up_s,
                exclude: split_list(self.exclude.as_deref()),
            })?,
        };
        options
            .validate()
            .map_err(|it| bad_policy(it.to_string()))?;
        Ok(options)
    }
}

/// Parses the comma-separated `expect` query parameter.
pub fn parse_expectations(list: Option<&str>) -> Result<Vec<ExpectedFinding>, ApiError> {
    parse_each("expect", &split_list(list))
}

fn split_list(list: Option<&str>) -> Vec<String> {
    let items = list.into_iter().flat_map(|it| it.split(','));
    items
        .filter(|it| !it.trim().is_empty())
        .map(Into::into)
        .collect()
}

fn parse_each<T: FromStr<Err = PolicyError>>(
    name: &str,
    texts: &[String],
) -> Result<Vec<T>, ApiError> {
    let parsed: Result<Vec<T>, _> = texts.iter().map(|it| it.parse()).collect();
    parsed.map_err(|error| bad_policy(format!("{name}: {error}")))
}

fn parse_settings(params: &api::JudgeSettings) -> Result<JudgeSettings, ApiError> {
    // A negative number becomes `u32::MAX`, which the validation below rejects.
    let scaled = |value: Option<f64>, scale: f64| {
        value.map(|it| {
            if it >= 0.0 {
                (it * scale).round() as u32
            } else {
                u32::MAX
            }
        })
    };
    let settings = JudgeSettings {
        error_margin_ppm: scaled(params.error_margin, PPM_PER_POINT),
        client_error_margin_ppm: scaled(params.client_error_margin, PPM_PER_POINT),
        latency_factor_percent: scaled(params.latency_factor, 100.0),
        latency_margin_ms: params.latency_margin_ms,
        min_requests: params.min_requests,
        warm_up_s: params.warm_up_s,
        exclude: parse_each("exclude", &params.exclude)?,
    };
    settings
        .validate()
        .map_err(|it| bad_policy(it.to_string()))?;
    Ok(settings)
}

pub fn to_api_settings(settings: &JudgeSettings) -> api::JudgeSettings {
    let points = |ppm: Option<u32>| ppm.map(|it| f64::from(it) / PPM_PER_POINT);
    api::JudgeSettings {
        error_margin: points(settings.error_margin_ppm),
        client_error_margin: points(settings.client_error_margin_ppm),
        latency_factor: (settings.latency_factor_percent).map(|it| f64::from(it) / 100.0),
        latency_margin_ms: settings.latency_margin_ms,
        min_requests: settings.min_requests,
        warm_up_s: settings.warm_up_s,
        exclude: settings.exclude.iter().map(ToString::to_string).collect(),
    }
}

/// Replace the thresholds and exclusions of a fleet's judge
///
/// `{}` restores the defaults. A rollout in progress keeps its settings.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy/judge",
    operation_id = "set_judge",
    params(common::Fleet, common::Update),
    request_body(content = api::JudgeSettings),
    responses((status = 200, body = api::JudgeSettings)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<JudgeKind>(&body).await
}

/// Get the thresholds and exclusions of a fleet's judge
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy/judge",
    operation_id = "get_judge",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::JudgeSettings)),
)]
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<JudgeKind>().await
}
