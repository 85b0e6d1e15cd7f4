//! Lists a fleet's API keys, by name or by load.

use std::{cmp::Reverse, sync::Arc};

use axum::{
    extract::{Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{
    AccessList, AccessRecord, ClusterState, DayRange, FleetName, Millis, UsageCounts, UsageKind,
    WatchTopic,
};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::{
    AccessListQuery,
    api_keys::to_api,
    bad_cursor,
    usage::{PeriodQuery, known_since, restored_at, to_api_counts},
};
use crate::{
    clock::{group_time_ms, rfc3339},
    http::{
        ApiContext,
        openapi::common,
        page::offset_page,
        path::FleetPath,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
    },
    memory::STATISTICS_QUEUE,
    publishing::require_fleet,
};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct KeyLoadQuery {
    /// Sorts by this `recent` count, the highest first, instead of by name
    #[param(inline)]
    order: Option<KeyOrder>,
}

#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum KeyOrder {
    Requests,
    Errors,
    Rejections,
}

/// List a fleet's API keys
///
/// The keys in the fleet's configuration are not listed. A change of their usage alone does not end a blocking read.
/// With `order` or a period, the newest key of each name has the `recent` counts.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/api-keys",
    operation_id = "list_api_keys",
    params(common::Fleet, AccessListQuery, KeyLoadQuery, PeriodQuery, common::LongLimit, common::Read),
    responses((status = 200, body = api::ApiKeyList), (status = 409), (status = 500)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(query): Query<AccessListQuery>,
    Query(KeyLoadQuery { order }): Query<KeyLoadQuery>,
    Query(period): Query<PeriodQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Access]).await?;
    let state = view.state.clone();
    require_fleet(&state, &fleet)?;
    if order.is_none() && period == PeriodQuery::default() {
        let list = state.access_list(&fleet);
        return Ok(json_response(
            &view,
            by_name(&list, &query, group_time_ms(&state))?,
        ));
    }
    let range = period.resolve(&state)?;
    let list = STATISTICS_QUEUE.run(move || with_load(&state, &fleet, &query, range, order));
    Ok(json_response(&view, list.await??))
}

fn is_selected(query: &AccessListQuery, record: &AccessRecord, now: Millis) -> bool {
    let entry = &record.entry;
    let name = entry.key_name().unwrap_or_default();
    let roles = entry.roles().iter().map(String::as_str);
    query.matches(
        entry.is_active(now),
        [name, &record.suffix].into_iter().chain(roles),
    )
}

fn by_name(
    list: &AccessList,
    query: &AccessListQuery,
    now: Millis,
) -> Result<api::ApiKeyList, ApiError> {
    let (name, after) = match &query.cursor {
        Some(cursor) => {
            let (name, id) = cursor.split_once('/').ok_or_else(bad_cursor)?;
            (name, id.parse::<u64>().map_err(|_| bad_cursor())?)
        }
        None => ("", 0),
    };
    let records = list.keys_from(name, after.saturating_add(1));
    let selected = records.filter(|record| is_selected(query, record, now));
    let (page, next_cursor) = query.page(selected, |record| {
        format!(
            "{}/{}",
            record.entry.key_name().unwrap_or_default(),
            record.id
        )
    });
    Ok(api::ApiKeyList {
        api_keys: page
            .into_iter()
            .map(|record| to_api(list, record, now))
            .collect(),
        recent_since: None,
        restored_at: None,
        next_cursor,
    })
}

fn by_load(
    list: &AccessList,
    query: &AccessListQuery,
    now: Millis,
    load_of: impl Fn(&AccessRecord) -> Option<u64>,
) -> Result<api::ApiKeyList, ApiError> {
    let offset = query.cursor.as_deref().map(str::parse).transpose();
    let offset = offset.map_err(|_| bad_cursor())?;
    let records = list.keys_from("", 0);
    let mut selected = Vec::from_iter(records.filter(|record| is_selected(query, record, now)));
    selected.sort_by_cached_key(|record| Reverse(load_of(record)));
    let (page, next_cursor) = offset_page(&selected, offset, query.limit);
    Ok(api::ApiKeyList {
        api_keys: page
            .iter()
            .map(|record| to_api(list, record, now))
            .collect(),
        recent_since: None,
        restored_at: None,
        next_cursor,
    })
}

fn with_load(
    state: &ClusterState,
    fleet: &FleetName,
    query: &AccessListQuery,
    range: DayRange,
    order: Option<KeyOrder>,
) -> Result<api::ApiKeyList, ApiError> {
    let usage = state.usage_by_key(fleet, range);
    let list = state.access_list(fleet);
    let now = group_time_ms(state);
    // Usage belongs to the name, so only its newest key has it.
    let counts_of = |name: &str, id: u64| {
        let keys = list.keys_named(name);
        let newest = keys
            .filter(|record| is_selected(query, record, now))
            .last()?;
        (newest.id == id).then(|| usage.get(name).copied().unwrap_or_default())
    };
    let mut page = match order {
        Some(order) => by_load(&list, query, now, |record| {
            Some(order.count(counts_of(record.entry.key_name()?, record.id)?))
        })?,
        None => by_name(&list, query, now)?,
    };
    for key in &mut page.api_keys {
        key.recent = counts_of(&key.name, key.id).map(to_api_counts);
    }
    let since_ms = known_since(state, UsageKind::Totals, range);
    page.recent_since = Some(rfc3339(since_ms));
    page.restored_at = restored_at(state, since_ms);
    Ok(page)
}

impl KeyOrder {
    fn count(self, counts: UsageCounts) -> u64 {
        match self {
            Self::Requests => counts.requests,
            Self::Errors => counts.errors,
            Self::Rejections => counts.rejections,
        }
    }
}
