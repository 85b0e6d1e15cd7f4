//! Asks a manager to compare two versions, or a version and a document.

use http::Method;
use krakend_api as api;

use crate::{
    api_path::{fleet_path, with_query},
    client::{ApiClient, ApiRequest},
};

/// The API chooses the default for an omitted version number.
#[derive(Default)]
pub struct DiffRequest<'a> {
    pub fleet: &'a str,
    /// The team whose endpoints `document` has.
    pub team: Option<&'a str>,
    pub from: Option<u64>,
    pub to: Option<u64>,
    pub to_fleet: Option<&'a str>,
    pub show_secrets: bool,
    pub document: Option<Vec<u8>>,
}

impl DiffRequest<'_> {
    pub async fn send(self, client: &ApiClient) -> anyhow::Result<api::ConfigurationDiff> {
        let secrets = if self.show_secrets { "shown" } else { "hidden" };
        let query = [
            ("from", self.from.map(|number| number.to_string())),
            ("to", self.to.map(|number| number.to_string())),
            ("team", self.team.map(Into::into)),
            ("to_fleet", self.to_fleet.map(Into::into)),
            ("secrets", Some(secrets.into())),
        ];
        let path = with_query(&fleet_path(self.fleet, "/diff"), &query);
        let Some(body) = self.document else {
            return client.get(&path).await;
        };
        let request = ApiRequest {
            method: Method::POST,
            path,
            headers: vec![("content-type", "application/json".into())],
            body,
            read_only: true,
            ..ApiRequest::default()
        };
        Ok(serde_json::from_slice(&client.request(request).await?)?)
    }
}
