//! Checks that `backend/graphql` sends the same GraphQL operation as KrakenD.

use serde_json::{Value, json};

use crate::scripted::{assert_matches_krakend, outcomes, request};

fn endpoint(method: &str, path: &str, options: Value) -> Value {
    json!({"endpoint": path, "method": method, "input_query_strings": ["*"], "input_headers": ["*"],
        "backend": [{"url_pattern": "/graphql", "input_headers": ["Origin"], "extra_config": {"backend/graphql": options}}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_and_mutations_are_sent_alike() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "query {\n  a(b: \"<é>\")\n}\n").unwrap();
    let variables = json!({"id": "{id}", "upper": "{Id}", "none": "{other}", "text": "a {id}", "n": 1.0, "big": 1e21, "o": {"id": "{id}"}});
    let document = json!({"endpoints": [
        endpoint("GET", "/query/{id}", json!({"type": "query", "query": "{ a }", "operationName": "A", "variables": variables})),
        endpoint("POST", "/plain", json!({"Type": "QUERY", "query": "{ a }", "method": "put"})),
        endpoint("GET", "/file", json!({"type": "query", "query": "unused", "query_path": file.path()})),
        endpoint("POST", "/mutation/{id}", json!({"type": "mutation", "query": "mutation { a }", "variables": {"id": "{id}", "n": 2}})),
        endpoint("POST", "/no-type", json!({"query": "{ a }"})),
        endpoint("POST", "/wrong-type", json!({"type": "query", "query": 7})),
    ]});
    let mut requests = vec![
        request("GET", "/query/7?page=2", ""),
        request("GET", "/query/a%22%3Cb", ""),
        request("POST", "/plain", "ignored"),
        request("GET", "/file", ""),
        request("POST", "/no-type", "{}"),
        request("POST", "/wrong-type", "{}"),
    ];
    let bodies = [
        "{}",
        r#"{"n": null, "z": [1.50, 12345678901234567890], "a": "<"}"#,
        "",
        "[]",
        "{} x",
    ];
    requests.extend(bodies.map(|body| request("POST", "/mutation/7", body)));
    assert_matches_krakend(document, &requests).await;
}

/// KrakenD builds the URL before it adds the operation to the query, so its backend gets no operation.
#[tokio::test(flavor = "multi_thread")]
async fn with_get_only_the_engine_puts_the_operation_into_the_url() {
    let options =
        json!({"type": "query", "method": "get", "query": "{ a }", "variables": {"id": "{id}"}});
    let document = json!({"endpoints": [endpoint("POST", "/{id}", options)]});
    for (ours, theirs) in outcomes(document, &[request("POST", "/7?query=own", "x")]).await {
        let (ours, theirs) = (&ours.backend_requests[0], &theirs.backend_requests[0]);
        assert_eq!(
            ours.target,
            "/graphql?query=%7B+a+%7D&variables=%7B%22id%22%3A%227%22%7D"
        );
        assert_eq!(theirs.target, "/graphql?query=own");
        assert_eq!((&ours.method, &ours.body), (&theirs.method, &theirs.body));
    }
}
