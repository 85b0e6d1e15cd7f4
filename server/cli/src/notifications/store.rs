//! Stores a destination. An existing one retains the settings that the command does not name.

use krakend_api as api;

use crate::{
    client::ApiClient,
    resource_update::{HiddenSettings, update, update_with},
};

pub struct StoreOutcome {
    pub stored: api::StoredDestination,
    /// The manager drops the stored authorization when the URL changes.
    pub has_lost_authorization: bool,
}

pub async fn store(
    client: &ApiClient,
    name: &str,
    request: api::DestinationRequest,
    replace: bool,
) -> anyhow::Result<StoreOutcome> {
    let is_at_risk =
        request.authorization.is_none() && has_authorization(client, name).await == Some(true);
    let response = write(client, &super::path(name), request, replace).await?;
    Ok(StoreOutcome {
        stored: serde_json::from_slice(&response)?,
        has_lost_authorization: is_at_risk && has_authorization(client, name).await == Some(false),
    })
}

/// Only the installation's dump reveals this. Returns `None` if it cannot be read, which must not
/// prevent the write.
async fn has_authorization(client: &ApiClient, name: &str) -> Option<bool> {
    let dump: serde_json::Value = client.get("/v1/installation").await.ok()?;
    Some(dump["destinations"][name]["authorization"].is_string())
}

async fn write(
    client: &ApiClient,
    path: &str,
    request: api::DestinationRequest,
    replace: bool,
) -> anyhow::Result<Vec<u8>> {
    if replace {
        return update(client, path, |_: Option<api::Destination>| {
            Ok(request.clone())
        })
        .await;
    }
    let change = |stored| match stored {
        Some(stored) => Ok(with_stored_settings(request.clone(), stored)),
        None => Ok(request.clone()),
    };
    update_with(client, path, HiddenSettings::Retain, change).await
}

fn with_stored_settings(
    mut request: api::DestinationRequest,
    stored: api::Destination,
) -> api::DestinationRequest {
    request.dashboard_url = request.dashboard_url.or(stored.dashboard_url);
    // A heartbeat has no filters.
    if request
        .format
        .get_or_insert(stored.format)
        .eq_ignore_ascii_case("heartbeat")
    {
        return request;
    }
    request.severity.get_or_insert(stored.severity);
    if request.fleets.is_empty() {
        request.fleets = stored.fleets;
    }
    if request.labels.is_empty() {
        request.labels = stored.labels;
    }
    request
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::test_support::mock_manager;

    #[tokio::test]
    async fn a_dropped_authorization_is_reported_and_a_retained_one_is_not() {
        let destination = json!({"name": "team", "format": "json", "origin": "https://a", "fleets": [], "severity": "info", "pending": 0});
        let dump = |value: Value| json!({"destinations": {"team": {"authorization": value}}});
        for after in [Value::Null, json!("${env:A}")] {
            let responses = [
                dump(json!("${env:A}")),
                destination.clone(),
                json!({"destination": destination}),
                dump(after.clone()),
            ];
            let (client, _) =
                mock_manager(responses.map(|body| ("200 OK", body.to_string())).into()).await;
            let request = serde_json::from_value(json!({"url": "https://b"})).expect("a request");
            let outcome = store(&client, "team", request, false)
                .await
                .expect("stored");
            assert_eq!(outcome.has_lost_authorization, after.is_null());
        }
    }

    #[test]
    fn a_new_url_retains_the_format_and_the_filters() {
        let settings = json!({
            "format": "slack", "fleets": ["shop"], "severity": "critical", "labels": {"team": "a"}, "dashboard_url": "https://d",
        });
        let after = |request: Value| {
            let mut stored = settings.clone();
            stored["name"] = json!("team");
            stored["origin"] = json!("https://a");
            stored["pending"] = json!(0);
            json!(with_stored_settings(
                serde_json::from_value(request).expect("a request"),
                serde_json::from_value(stored).expect("a destination"),
            ))
        };
        let moved = after(json!({"url": "https://b"}));
        for (name, value) in settings.as_object().expect("settings") {
            assert_eq!(&moved[name], value, "{name}");
        }
        assert_eq!(
            after(json!({"fleets": ["blog"]}))["fleets"],
            json!(["blog"])
        );
        assert!(after(json!({"format": "heartbeat"}))["severity"].is_null());
    }
}
