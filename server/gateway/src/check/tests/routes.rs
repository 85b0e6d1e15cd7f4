//! Tests of building route tables from documents that have errors.

use super::*;

#[test]
fn a_document_with_errors_still_has_routes() {
    let broken = r#", "extra_config": {"modifier/lua-proxy": {"pre": "function ("}}"#;
    let text = in_one_endpoint(broken);
    assert!(parse(text.as_bytes(), CheckStrictness::Lenient).is_err());
    let routes = parse_routes(text.as_bytes()).unwrap();
    assert_eq!(routes.endpoint_of("GET", "/a/7"), Some("/a/{id}"));
    assert!(parse_routes(b"{").is_none());
}

#[test]
fn a_path_may_have_any_number_of_parameters() {
    let path: String = (0..5_000).map(|index| format!("/{{p{index}}}")).collect();
    let text = in_one_endpoint("").replace("/a/{id}", &path);
    assert!(parse(text.as_bytes(), CheckStrictness::Strict).is_ok());
    let routes = parse_routes(text.as_bytes()).unwrap();
    assert_eq!(
        routes.endpoint_of("GET", &"/x".repeat(5_000)),
        Some(path.as_str())
    );
    assert_eq!(routes.endpoint_of("GET", &"/x".repeat(4_999)), None);
}

fn in_one_endpoint(members: &str) -> String {
    document("", members, "")
}
