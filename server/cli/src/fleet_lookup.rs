//! Fetches fleets, and suggests a name when a fleet does not exist.

use anyhow::bail;
use krakend_api as api;

use super::{
    api_path::percent_encode, client::ApiClient, hint::hint, response_error::ApiResponseError,
};

/// The query parameter for reading a manager's local state, which works without a leader.
pub const STALE_READ: &str = "&consistency=stale";

/// Fetches all pages of fleets. `extra_query` is appended to the query string, so it must begin with `&`.
pub async fn all_fleets(client: &ApiClient, extra_query: &str) -> anyhow::Result<api::FleetList> {
    let mut all = api::FleetList {
        fleets: Vec::new(),
        next_cursor: None,
    };
    loop {
        let cursor = all.next_cursor.take();
        let cursor = cursor.map_or(String::new(), |it| {
            format!("&cursor={}", percent_encode(&it))
        });
        let path = format!("/v1/fleets?limit=1000{extra_query}{cursor}");
        let page: api::FleetList = client.get(&path).await?;
        all.fleets.extend(page.fleets);
        all.next_cursor = page.next_cursor;
        if all.next_cursor.is_none() {
            return Ok(all);
        }
    }
}

/// Fetches a fleet by name.
pub async fn find_fleet(client: &ApiClient, name: &str) -> anyhow::Result<api::Fleet> {
    let all = all_fleets(client, "").await?;
    ensure_fleet_listed(&all, name)?;
    let found = all.fleets.into_iter().find(|it| it.name == name);
    Ok(found.unwrap_or_default())
}

/// Rejects an unknown fleet name, because an empty result would suggest that the fleet exists.
pub async fn ensure_fleet_exists(client: &ApiClient, fleet: &str) -> anyhow::Result<()> {
    ensure_fleet_listed(&all_fleets(client, STALE_READ).await?, fleet)
}

pub fn ensure_fleet_listed(list: &api::FleetList, fleet: &str) -> anyhow::Result<()> {
    let names: Vec<_> = list.fleets.iter().map(|it| it.name.as_str()).collect();
    if names.contains(&fleet) {
        Ok(())
    } else {
        bail!("there is no fleet {fleet}{}", hint(fleet, names))
    }
}

/// If `error` was caused by an unknown fleet, adds a hint that names the existing fleets.
pub async fn with_fleet_hint(
    client: &ApiClient,
    error: anyhow::Error,
    fleet: &str,
) -> anyhow::Error {
    let is_not_found = error
        .downcast_ref::<ApiResponseError>()
        .is_some_and(|api_error| api_error.kind() == "no-such-fleet" || api_error.status == 404);
    if !is_not_found {
        return error;
    }
    let fleets = all_fleets(client, STALE_READ).await;
    let fleets = fleets.map(|list| list.fleets).unwrap_or_default();
    let names: Vec<_> = fleets.iter().map(|it| it.name.as_str()).collect();
    if names.is_empty() || names.contains(&fleet) {
        return error;
    }
    match error.downcast::<ApiResponseError>() {
        Ok(mut api_error) => {
            api_error.problem.detail = format!("there is no fleet {fleet}{}", hint(fleet, names));
            api_error.into()
        }
        Err(error) => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(name: &str, next: Option<&str>) -> String {
        let fleet = api::Fleet {
            name: name.into(),
            ..api::Fleet::default()
        };
        let page = api::FleetList {
            fleets: vec![fleet],
            next_cursor: next.map(Into::into),
        };
        serde_json::to_string(&page).expect("JSON")
    }

    #[tokio::test]
    async fn fleets_are_read_to_the_last_page() {
        let pages = [page("a", Some("a")), page("b", None)];
        let (client, requests) =
            crate::test_support::mock_manager(pages.map(|it| ("200 OK", it)).into()).await;
        let all = all_fleets(&client, "").await;
        let all = all.expect("read").fleets.into_iter().map(|it| it.name);
        assert_eq!(all.collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(
            requests.try_iter().collect::<Vec<_>>(),
            [
                "GET /v1/fleets?limit=1000 HTTP/1.1",
                "GET /v1/fleets?limit=1000&cursor=a HTTP/1.1"
            ]
        );
    }
}
