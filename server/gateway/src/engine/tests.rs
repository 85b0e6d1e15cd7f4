//! Tests response manipulation and routing, which need no socket.

use serde_json::json;

use super::manipulate::ResponseManipulation;
use super::route::{RouteLookup, RouteTable};
use crate::config::{CheckStrictness, ServiceConfig, parse};
use crate::json::LazyJson;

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

fn table() -> RouteTable {
    let backend = r#""backend": [{"url_pattern": "/"}]"#;
    let endpoint = |method: &str, path: &str| {
        format!(r#"{{"endpoint": "{path}", "method": "{method}", {backend}}}"#)
    };
    RouteTable::new(&config(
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
