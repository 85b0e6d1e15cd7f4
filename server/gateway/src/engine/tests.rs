//! Tests response manipulation and routing, which need no socket.

use std::collections::{BTreeMap, BTreeSet};

use krakend_document::matcher::RouteTransfers;
use krakend_routing::{RouteLookup, Router};
use serde_json::json;

use super::manipulate::ResponseManipulation;
use crate::base::json::LazyJson;
use crate::check::{CheckStrictness, parse};
use crate::config::{ServiceConfig, route_table};

fn config(endpoints: &str) -> ServiceConfig {
    let text = format!("{{\"version\": 3, \"host\": [\"h:80\"], \"endpoints\": [{endpoints}]}}");
    parse(text.as_bytes(), CheckStrictness::Strict)
        .unwrap_or_else(|report| panic!("{report}"))
        .0
}

fn manipulated(backend: &str, response: serde_json::Value) -> serde_json::Value {
    let endpoint =
        format!("{{\"endpoint\": \"/a\", \"backend\": [{{\"url_pattern\": \"/\", {backend}}}]}}");
    let manipulation = ResponseManipulation::new(&config(&endpoint).endpoints[0].backends[0]);
    manipulation
        .apply(LazyJson::from_serializable(&response))
        .to_value()
}

#[test]
fn the_order_is_target_then_filter_then_mapping_then_group() {
    let backend = r#""target": "data.user", "allow": ["name", "home.city"], "mapping": {"name": "title"}, "group": "g""#;
    let response = json!({"data": {"user": {"name": "n", "age": 3, "home": {"city": "c", "zip": 1}}}, "name": "outer"});
    assert_eq!(
        manipulated(backend, response),
        json!({"g": {"title": "n", "home": {"city": "c"}}})
    );
}

#[test]
fn denied_fields_go_and_the_rest_stays() {
    let response = json!({"a": 1, "b": {"c": 2, "d": 3}, "e": [1]});
    assert_eq!(
        manipulated(r#""deny": ["a", "b.c", "e.x"]"#, response),
        json!({"b": {"d": 3}, "e": [1]})
    );
}

#[test]
fn a_missing_target_leaves_nothing_but_the_group() {
    assert_eq!(
        manipulated(r#""target": "x.y""#, json!({"x": [1]})),
        json!({})
    );
    assert_eq!(
        manipulated(r#""target": "x", "group": "g""#, json!({"y": 1})),
        json!({"g": {}})
    );
}

#[test]
fn an_allowed_branch_without_allowed_leaves_disappears() {
    assert_eq!(
        manipulated(r#""allow": ["a.b"]"#, json!({"a": {"c": 1}, "d": 1})),
        json!({})
    );
}

/// The diff's model of the router must find every pair of endpoints between which the router moves a request.
#[test]
fn the_matcher_finds_every_transfer_of_the_router() {
    let routes =
        "/a /a/b /a/{y} /{x}/b /{x}/{y} /a/{y}/{z} /{x}/b/c /a/* /{x}/* /{x}/b/* /__catchall";
    let routes = Vec::from_iter(routes.split(' '));
    let mut paths = Vec::new();
    for first in ["/a", "/~"] {
        for rest in ["", "/", "/b", "/~", "/b/", "/b/c", "/b/~", "/~/~", "/b/~/~"] {
            paths.push(format!("{first}{rest}"));
        }
    }
    // Every document of up to three routes, with the route that gets each path.
    let subsets = (1..1_u32 << routes.len()).filter(|subset| subset.count_ones() <= 3);
    let documents = Vec::from_iter(subsets.map(|subset| {
        let mut keys = BTreeMap::new();
        let mut endpoints = Vec::new();
        for (_, route) in (0..).zip(&routes).filter(|(bit, _)| subset >> bit & 1 == 1) {
            keys.insert((route.to_string(), "GET".to_owned()), ());
            endpoints
                .push(json!({"endpoint": route, "backend": [{"url_pattern": "/"}]}).to_string());
        }
        let config = config(&endpoints.join(","));
        let table = route_table(&config);
        let routed = Vec::from_iter(paths.iter().map(|path| match table.lookup("GET", path) {
            RouteLookup::Found(index, _) => Some(config.endpoints[index].endpoint.clone()),
            RouteLookup::Wildcard(found) => Some(config.endpoints[found.index].endpoint.clone()),
            _ => None,
        }));
        (keys, routed)
    }));
    for (old, old_routes) in &documents {
        for (new, new_routes) in documents.iter().step_by(5) {
            let mut moved = BTreeSet::new();
            for (from, to) in old_routes.iter().zip(new_routes) {
                moved.extend(from.as_ref().zip(to.as_ref()).filter(|_| from != to));
            }
            let transfers = RouteTransfers::between(old, new).all.into_iter();
            let found = BTreeSet::from_iter(transfers.map(|found| (&found.from.0, &found.to.0)));
            assert!(found.is_superset(&moved), "{old:?} {new:?} {found:?}");
            // Around wildcards the router redirects or rejects some paths.
            let mut keys = old.keys().chain(new.keys());
            if keys.all(|(path, _)| !path.contains(['*', '_'])) {
                assert_eq!(found, moved, "{old:?} {new:?}");
            }
        }
    }
}

fn table() -> Router {
    let backend = r#""backend": [{"url_pattern": "/"}]"#;
    let endpoint = |method: &str, path: &str| {
        format!(r#"{{"endpoint": "{path}", "method": "{method}", {backend}}}"#)
    };
    route_table(&config(
        &[
            endpoint("GET", "/users/{id}"),
            endpoint("GET", "/users/me"),
            endpoint("POST", "/users/me"),
            endpoint("GET", "/u/{a}/x/{b}"),
        ]
        .join(","),
    ))
}

#[test]
fn static_segments_win_over_parameters() {
    let table = table();
    assert_eq!(table.endpoint_of("GET", "/users/me"), Some("/users/me"));
    assert_eq!(table.endpoint_of("GET", "/users/7"), Some("/users/{id}"));
    assert_eq!(
        table.endpoint_of("GET", "/users/a%20b"),
        Some("/users/{id}")
    );
    assert_eq!(table.endpoint_of("GET", "/users"), None);
    assert_eq!(table.endpoint_of("PUT", "/users/me"), None);
}

#[test]
fn parameters_come_decoded_and_by_their_own_names() {
    let expected = vec![
        ("a".to_owned(), "1".to_owned()),
        ("b".to_owned(), "z".to_owned()),
    ];
    assert_eq!(
        table().lookup("GET", "/u/1/x/z"),
        RouteLookup::Found(3, expected)
    );
    let empty = vec![
        ("a".to_owned(), String::new()),
        ("b".to_owned(), "z".to_owned()),
    ];
    assert_eq!(
        table().lookup("GET", "/u//x/z"),
        RouteLookup::Found(3, empty)
    );
}

#[test]
fn the_router_knows_slashes_and_other_methods() {
    let table = table();
    assert_eq!(table.lookup("GET", "/users/7/"), RouteLookup::TrailingSlash);
    for (path, corrected) in [
        ("/Users/Me", "/users/me"),
        ("//users/./ME/", "/users/me"),
        ("/U/Aé/X/b%", "/u/Aé/x/b%"),
    ] {
        assert_eq!(
            table.lookup("GET", path),
            RouteLookup::CorrectedPath(corrected.to_owned())
        );
    }
    assert_eq!(
        table.lookup("PUT", "/users/me"),
        RouteLookup::MethodNotAllowed(vec!["GET".to_owned(), "POST".to_owned()])
    );
    assert_eq!(table.lookup("GET", "/nothing"), RouteLookup::NotFound);
}
