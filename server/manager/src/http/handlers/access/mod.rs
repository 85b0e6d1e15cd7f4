//! Handlers for a fleet's API keys and revocations, and for what its nodes report about them.

pub mod api_key_list;
pub mod api_keys;
mod csv;
pub mod revocations;
pub mod status;
pub mod usage;
mod validation;

use krakend_domain::{AccessChange, AccessList, FleetName};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::{
    http::{problem::ApiError, resource::WriteRequest, write::CommittedWrite},
    nodes::access_command,
};

const MAX_PAGE_SIZE: usize = 1_000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct AccessListQuery {
    /// `next_cursor` of the page before
    cursor: Option<String>,
    /// Only return entries that contain this text: in a key's name, roles or last characters, or in a claim or its value
    search: Option<String>,
    /// Also return the entries that have ended and are still retained
    all: Option<bool>,
    #[param(ignore)]
    limit: Option<usize>,
}

impl AccessListQuery {
    fn matches<'t>(&self, is_active: bool, mut texts: impl Iterator<Item = &'t str>) -> bool {
        let search = self.search.as_deref().unwrap_or_default();
        let search = search.trim().to_lowercase();
        (is_active || self.all == Some(true))
            && (search.is_empty() || texts.any(|text| text.to_lowercase().contains(&search)))
    }

    /// Returns one page, and the cursor of the next.
    fn page<R>(
        &self,
        records: impl Iterator<Item = R>,
        cursor: impl Fn(&R) -> String,
    ) -> (Vec<R>, Option<String>) {
        let limit = self.limit.unwrap_or(MAX_PAGE_SIZE).clamp(1, MAX_PAGE_SIZE);
        let mut page: Vec<_> = records.take(limit + 1).collect();
        let has_more = page.len() > limit;
        page.truncate(limit);
        let next = page.last().filter(|_| has_more).map(cursor);
        (page, next)
    }
}

fn bad_cursor() -> ApiError {
    ApiError::bad_request(
        "bad-cursor",
        "cursor must be the `next_cursor` of the page before",
    )
}

impl WriteRequest {
    /// Changes a fleet's access list, and returns the new one. `request` identifies the request within the fleet.
    async fn change_access(
        &self,
        fleet: &FleetName,
        change: AccessChange,
        request: [&[u8]; 3],
    ) -> Result<(CommittedWrite, AccessList), ApiError> {
        let command = access_command(fleet, change, self.author());
        let fingerprint = [&request[..], &[fleet.as_str().as_bytes()]].concat();
        let written = self.commit(&fingerprint, command).await?;
        let view = self.view_after(&written).await?;
        Ok((written, view.state.access_list(fleet)))
    }
}
