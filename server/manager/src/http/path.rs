//! Extractors for the paths below `/v1/fleets/{fleet}`.

use axum::{
    extract::{FromRequestParts, Path},
    http::request::Parts,
    response::{IntoResponse, Response},
};
use krakend_domain::{FleetName, FleetNameError};
use serde::de::DeserializeOwned;

use super::problem::ApiError;

/// A path whose only parameter is a fleet.
pub struct FleetPath(pub FleetName);

/// A path with a fleet, and the name or number of something in it.
pub struct FleetItemPath<T = String>(pub FleetName, pub T);

pub fn parse_fleet_name(text: &str) -> Result<FleetName, ApiError> {
    text.parse()
        .map_err(|error: FleetNameError| ApiError::bad_request("bad-fleet-name", error.to_string()))
}

impl<S: Sync> FromRequestParts<S> for FleetPath {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let path = Path::<String>::from_request_parts(parts, &()).await;
        let Path(fleet) = path.map_err(IntoResponse::into_response)?;
        let fleet = parse_fleet_name(&fleet).map_err(IntoResponse::into_response)?;
        Ok(Self(fleet))
    }
}

impl<S: Sync, T: DeserializeOwned + Send> FromRequestParts<S> for FleetItemPath<T> {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let path = Path::<(String, T)>::from_request_parts(parts, &()).await;
        let Path((fleet, item)) = path.map_err(IntoResponse::into_response)?;
        let fleet = parse_fleet_name(&fleet).map_err(IntoResponse::into_response)?;
        Ok(Self(fleet, item))
    }
}
