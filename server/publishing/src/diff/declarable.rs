//! Finds the changes whose effect on traffic looks like a fault, so that the publisher can declare them as expected: security
//! settings, limits and removed endpoints.

use std::time::Duration;

use krakend_api::DeclarableChange;
use krakend_document::matcher::{RouteTransfer, RouteTransfers, TransferKind};
use krakend_document::{
    EndpointKey, NAMESPACES, NamespaceEffect, backends, is_same_value, namespace,
};
use krakend_domain::FindingKind::{self, ClientErrors, Errors, RejectionsGone, Removed};
use krakend_domain::{EndpointPattern, ExpectedFinding};
use serde_json::Value;

use super::normalized::NormalizedDocument;

/// The options of `tls` that can lock clients out.
const TLS_REQUIREMENTS: [&str; 6] = [
    "min_version",
    "max_version",
    "cipher_suites",
    "curve_preferences",
    "enable_mtls",
    "ca_certs",
];
const CORS: &str = "security/cors";
/// Each entry is a limit's rate option, and the findings expected when it gets stricter and looser. A
/// limit shared by all clients responds with 5xx.
const RATES: [(&str, FindingKind, Option<FindingKind>); 2] = [
    ("client_max_rate", ClientErrors, Some(RejectionsGone)),
    ("max_rate", Errors, None),
];

pub fn declarable(old: &NormalizedDocument, new: &NormalizedDocument) -> Vec<DeclarableChange> {
    let mut found = Vec::<DeclarableChange>::new();
    let mut add = |endpoint: Option<EndpointPattern>, kind, summary: String| {
        let name = endpoint
            .as_ref()
            .map_or("the service".into(), ToString::to_string);
        let expect = ExpectedFinding { kind, endpoint }.to_string();
        match found.last_mut().filter(|it| it.expect == expect) {
            Some(same) => same.description += &format!(" and {summary}"),
            None => found.push(DeclarableChange {
                expect,
                description: format!("{name} {summary}"),
            }),
        }
    };
    for (kind, summary) in differences(&old.root, &new.root) {
        add(None, kind, summary);
    }
    let (old_tls, new_tls) = (&old.root["tls"], &new.root["tls"]);
    for key in TLS_REQUIREMENTS
        .into_iter()
        .filter(|it| !is_same_value(&old_tls[it], &new_tls[it]))
    {
        add(None, ClientErrors, format!("changes `tls.{key}`"));
    }
    if section(&old.root, CORS).is_some() && section(&new.root, CORS).is_none() {
        let (method, path) = (Some("OPTIONS".into()), "/*".into());
        let preflights = EndpointPattern { method, path };
        add(Some(preflights), ClientErrors, format!("loses {CORS}"));
    }
    let mut add_all = |key: &EndpointKey, changes: Vec<(FindingKind, String)>| {
        for (kind, summary) in changes {
            let (method, path) = (Some(key.1.clone()), key.0.clone());
            add(Some(EndpointPattern { method, path }), kind, summary);
        }
    };
    let transfers = RouteTransfers::between(&old.endpoints, &new.endpoints);
    let renames = transfers.renames();
    for (key, before) in &old.endpoints {
        match new.endpoints.get(key) {
            Some(after) => add_all(key, differences(before, after)),
            None if renames.contains_key(key) => {}
            None => add_all(key, vec![(Removed, "is removed".into())]),
        }
    }
    for RouteTransfer { from, to, kind } in transfers.all {
        // The judge counts the requests of both routes under one of them.
        let (judged, suffix) = match kind {
            TransferKind::Renamed => (to, String::new()),
            TransferKind::TakenOver => (
                renames.get(from).copied().unwrap_or(from),
                format!(" for {}", to.0),
            ),
            TransferKind::FallenThrough => {
                (to, format!(" for {}, whose requests it now gets", from.0))
            }
            TransferKind::Crossed => continue,
        };
        let mut changes = differences(&old.endpoints[from], &new.endpoints[to]);
        for (_, summary) in &mut changes {
            *summary += &suffix;
        }
        add_all(judged, changes);
    }
    found
}

/// Returns the declarable changes between two endpoints or roots, sorted by finding kind.
fn differences(old: &Value, new: &Value) -> Vec<(FindingKind, String)> {
    let mut found = Vec::new();
    for spec in NAMESPACES {
        // The findings expected when it begins to reject requests, and when it stops.
        let (stricter, looser) = match spec.effect {
            NamespaceEffect::Access => (ClientErrors, Some(RejectionsGone)),
            NamespaceEffect::Schema => (ClientErrors, None),
            NamespaceEffect::Rule => (Errors, None),
            _ => continue,
        };
        let name = spec.name;
        match (section(old, name), section(new, name)) {
            (None, Some(_)) => found.push((stricter, format!("gains {name}"))),
            (Some(_), None) => found.extend(looser.map(|it| (it, format!("loses {name}")))),
            (Some(old), Some(new)) if !is_same_value(old, new) => {
                found.push((stricter, format!("changes {name}, and may reject more")));
                found.extend(looser.map(|it| (it, format!("changes {name}, and may reject less"))));
            }
            _ => {}
        }
    }
    let limits = NAMESPACES
        .iter()
        .filter(|spec| spec.effect == NamespaceEffect::RateLimit);
    for (name, (key, stricter, looser)) in
        limits.flat_map(|spec| RATES.map(|rate| (spec.name, rate)))
    {
        let [before, after] = [old, new].map(|it| rate_and_burst(section(it, name), key));
        if after.0 < before.0 || after.1 < before.1 {
            found.push((stricter, format!("gets a stricter `{key}`")));
        }
        if after.0 > before.0 || after.1 > before.1 {
            found.extend(looser.map(|it| (it, format!("gets a looser `{key}`, or none"))));
        }
    }
    if forwards_backend_status(new) && !forwards_backend_status(old) {
        found.push((ClientErrors, "passes its backend's statuses on".into()));
    }
    found.sort_by_key(|it| it.0.name());
    found
}

/// Whether the endpoint forwards its backend's status. Other endpoints respond to a backend's 4xx with 500 or a partial 200.
fn forwards_backend_status(endpoint: &Value) -> bool {
    let options = section(endpoint, "backend/http");
    endpoint["output_encoding"] == "no-op"
        || options.is_some_and(|it| it["return_error_code"] == true)
}

/// Returns the namespace `name` from the `extra_config` of `level`, or else from its first backend that has it.
fn section<'v>(level: &'v Value, name: &str) -> Option<&'v Value> {
    let mut levels = std::iter::once(level).chain(backends(level));
    levels.find_map(|owner| namespace(owner, name))
}

/// Returns the allowed requests per second and the burst size. Both are infinite without a limit.
fn rate_and_burst(options: Option<&Value>, key: &str) -> (f64, f64) {
    let positive = |key: &str| options?[key].as_f64().filter(|it| *it > 0.0);
    let Some(rate) = positive(key) else {
        return (f64::INFINITY, f64::INFINITY);
    };
    let period = options.and_then(|it| it["every"].as_str());
    let period = period.and_then(|it| krakend_settings::parse_duration(it).ok());
    let rate = rate / Duration::from_secs(period.unwrap_or(1).max(1)).as_secs_f64();
    (
        rate,
        positive(&key.replace("max_rate", "capacity")).unwrap_or(rate),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn declarable(old: &Value, new: &Value) -> Vec<DeclarableChange> {
        let old = NormalizedDocument::new(old.clone());
        super::declarable(&old, &NormalizedDocument::new(new.clone()))
    }

    fn expectations(before: &Value, after: &Value) -> Vec<String> {
        let document =
            |extra: &Value| json!({"endpoints": [{"endpoint": "/a", "extra_config": extra}]});
        let found = declarable(&document(before), &document(after));
        found.into_iter().map(|it| it.expect).collect()
    }

    #[test]
    fn a_stricter_endpoint_expects_rejections_and_a_looser_one_their_end() {
        let limit = |rate: u32, period: &str| json!({"qos/ratelimit/router": {"client_max_rate": rate, "every": period}});
        let validator = json!({"github.com/devopsfaith/krakend-jose/validator": {"alg": "HS256"}});
        for (loose, strict) in [
            (json!({}), validator.clone()),
            (json!({}), limit(3, "1s")),
            (limit(100, "1s"), limit(3, "1s")),
            (limit(3, "1s"), limit(3, "1m")),
        ] {
            assert_eq!(expectations(&loose, &strict), ["client-errors:GET /a"]);
            assert_eq!(expectations(&strict, &loose), ["rejections-gone:GET /a"]);
        }
        let renamed = json!({"auth/validator": {"alg": "HS256"}});
        assert!(expectations(&validator, &renamed).is_empty());
    }

    #[test]
    fn a_typo_in_a_path_is_a_removal() {
        let document = |path: &str| json!({"endpoints": [{"endpoint": path}]});
        let found = declarable(&document("/orders"), &document("/order"));
        let found: Vec<_> = found
            .iter()
            .map(|it| (&*it.expect, &*it.description))
            .collect();
        assert_eq!(found, [("removed:GET /orders", "GET /orders is removed")]);
        assert!(declarable(&document("/a/{id}"), &document("/a/{uid}")).is_empty());
    }

    #[test]
    fn a_route_that_takes_over_requests_is_compared_with_the_one_that_had_them() {
        let protected = json!({"endpoint": "/u/{id}", "extra_config": {"auth/validator": {}}});
        let old = json!({"endpoints": [protected]});
        for (new, description) in [
            (
                json!([{"endpoint": "/u/{uid}"}]),
                "GET /u/{uid} loses auth/validator",
            ),
            (
                json!([protected, {"endpoint": "/u/me"}, {"endpoint": "/v/me"}]),
                "GET /u/{id} loses auth/validator for /u/me",
            ),
        ] {
            let found = declarable(&old, &json!({"endpoints": new}));
            let found: Vec<_> = found.iter().map(|it| &*it.description).collect();
            assert_eq!(found, [description]);
        }
    }

    #[test]
    fn a_removed_route_that_falls_to_an_open_one_loses_its_protection() {
        let open = json!({"endpoint": "/u/{id}"});
        let protected = json!({"endpoint": "/u/export", "extra_config": {"auth/validator": {}}});
        let found = declarable(
            &json!({"endpoints": [open, protected]}),
            &json!({"endpoints": [open]}),
        );
        let found: Vec<_> = found.iter().map(|it| &*it.expect).collect();
        assert_eq!(
            found,
            ["removed:GET /u/export", "rejections-gone:GET /u/{id}"]
        );
    }

    #[test]
    fn preflights_are_expected_to_fail_without_cors() {
        let (with, without) = (json!({"extra_config": {CORS: {}}}), json!({}));
        assert_eq!(
            declarable(&with, &without)[0].expect,
            "client-errors:OPTIONS /*"
        );
        assert!(declarable(&without, &with).is_empty());
    }

    #[test]
    fn other_demands_on_tls_clients_are_expected_to_lock_some_out() {
        let (old, new) = (json!({"tls": {"min_version": "TLS12"}}), json!({"tls": {}}));
        assert_eq!(declarable(&old, &new)[0].expect, "client-errors");
        assert!(declarable(&new, &json!({"tls": {"keys": []}})).is_empty());
    }

    #[test]
    fn passing_statuses_on_is_expected_to_show_a_backend_s_4xx() {
        let with_code = json!({"extra_config": {"backend/http": {"return_error_code": true}}});
        let plain = json!({"endpoints": [{"endpoint": "/a"}]});
        for passing in [
            json!({"endpoint": "/a", "output_encoding": "no-op"}),
            json!({"endpoint": "/a", "backend": [with_code]}),
        ] {
            let passing = json!({"endpoints": [passing]});
            assert_eq!(
                declarable(&plain, &passing)[0].expect,
                "client-errors:GET /a"
            );
            assert!(declarable(&passing, &plain).is_empty());
        }
    }
}
