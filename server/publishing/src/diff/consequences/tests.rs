use krakend_domain::{
    Command, CountedEndpoint, GatewayKind, HOUR_MS, InputReport, LogEntry, NodeId, NodeRegistration,
};
use krakend_usage::{InputCounts, NameCount};
use serde_json::json;

use super::*;

const START_MS: Millis = 1_800_000_000_000;

struct TestUsage {
    state: ClusterState,
    index: u64,
    now: Millis,
    shows_client_names: bool,
}

impl TestUsage {
    fn new() -> Self {
        let mut usage = Self {
            state: ClusterState::default(),
            index: 0,
            now: START_MS,
            shows_client_names: true,
        };
        for command in krakend_judge_bench::bootstrap() {
            usage.apply(command);
        }
        usage.apply(Command::RegisterNode(NodeRegistration {
            node_id: node_id(),
            store_id: node_id().0,
            fleet: FleetName::default_fleet(),
            name: "gateway".into(),
            gateway_address: String::new(),
            gossip_address: String::new(),
            gateway: GatewayKind::Embedded,
            gateway_version: String::new(),
            version: String::new(),
            lease_until_ms: 2 * START_MS,
        }));
        usage
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        self.state.apply(self.index, &entry).result.unwrap();
    }

    /// Reports 100 requests, of which 62 have the name.
    fn with(mut self, route: &str, kind: InputKind, text: &str, matched: NameMatch) -> Self {
        let (method, path) = route.split_once(' ').unwrap();
        let count = NameCount {
            matched,
            requests: 62,
        };
        let report = InputReport {
            endpoint: CountedEndpoint {
                method: method.into(),
                path: path.into(),
            },
            counts: InputCounts {
                requests: 100,
                names: [(InputName::new(kind, text), count)].into(),
            },
        };
        self.apply(Command::RecordInputs {
            node_id: node_id(),
            reports: vec![report],
        });
        self
    }

    fn compare(&self, old: Value, new: Value) -> Vec<String> {
        let usage = FleetUsage {
            state: &self.state,
            fleet: &FleetName::default_fleet(),
            now: self.now,
            shows_client_names: self.shows_client_names,
        };
        let [old, new] = [old, new].map(NormalizedDocument::with_defaults);
        let found = consequences(&old, &new, usage);
        found.iter().map(Consequence::with_flag).collect()
    }
}

fn node_id() -> NodeId {
    NodeId("00000000-0000-0000-0000-000000000001".parse().unwrap())
}

fn using(kind: InputKind, text: &str) -> TestUsage {
    TestUsage::new().with("GET /a", kind, text, NameMatch::Listed)
}

/// A document whose endpoint `GET /a` has these members, and its backend those.
fn with_backend(mut endpoint: Value, mut backend: Value) -> Value {
    backend["url_pattern"] = json!("/a");
    endpoint["endpoint"] = json!("/a");
    endpoint["backend"] = json!([backend]);
    json!({"version": 3, "host": ["http://orders:8000"], "endpoints": [endpoint]})
}

fn document(endpoint: Value) -> Value {
    with_backend(endpoint, json!({}))
}

fn query(names: &[&str]) -> Value {
    document(json!({"input_query_strings": names}))
}

const LOST_PAGE: &str = r#"GET /a stops forwarding "page", which 62 % of its requests carry: --expect 'lost-input:GET /a'"#;

#[test]
fn only_a_lost_name_in_use_needs_a_declaration() {
    let usage = using(InputKind::Query, "page");
    assert_eq!(
        usage.compare(query(&["page", "sort"]), query(&[])),
        [LOST_PAGE]
    );
    for kept in [query(&["page"]), query(&["*"])] {
        assert_eq!(usage.compare(query(&["page", "sort"]), kept), [""; 0]);
    }
}

#[test]
fn without_counts_a_lost_name_is_unknown_and_only_warns() {
    assert_eq!(
        TestUsage::new().compare(query(&["page"]), query(&[])),
        [r#"GET /a stops forwarding "page", whose use is unknown"#]
    );
}

#[test]
fn a_name_is_in_use_for_eight_days() {
    let mut usage = using(InputKind::Query, "page");
    usage.now += 7 * 24 * HOUR_MS;
    let found = usage.compare(query(&["page"]), query(&[]));
    assert!(
        found[0].contains("; last seen 7 d ago: --expect"),
        "{found:?}"
    );
    usage.now += 24 * HOUR_MS;
    assert_eq!(usage.compare(query(&["page"]), query(&[])), [""; 0]);
}

#[test]
fn a_first_list_of_headers_drops_the_default_content_type() {
    let usage = using(InputKind::Header, "Content-Type");
    let found = usage.compare(
        document(json!({})),
        document(json!({"input_headers": ["X-A"]})),
    );
    assert!(
        found[0].starts_with(r#"GET /a stops forwarding the header "content-type""#),
        "{found:?}"
    );
}

#[test]
fn the_list_of_a_backend_withholds_a_name_too() {
    let lists = json!({"input_query_strings": ["page", "sort"]});
    let narrowed = with_backend(lists.clone(), json!({"input_query_strings": ["sort"]}));
    let usage = using(InputKind::Query, "page");
    assert_eq!(
        usage.compare(document(lists), narrowed.clone()),
        [LOST_PAGE]
    );
    assert_eq!(usage.compare(narrowed, query(&["sort"])), [""; 0]);
}

#[test]
fn a_star_in_the_list_of_a_backend_forwards_nothing() {
    let lists = json!({"input_query_strings": ["page", "sort"]});
    let usage = using(InputKind::Query, "page");
    for names in [json!(["*"]), json!(["*", "sort"])] {
        let starred = with_backend(lists.clone(), json!({"input_query_strings": names}));
        assert_eq!(usage.compare(document(lists.clone()), starred), [LOST_PAGE]);
    }
}

#[test]
fn a_narrower_route_that_lacks_a_name_in_use_warns() {
    let usage = TestUsage::new().with("GET /a/{id}", InputKind::Query, "page", NameMatch::Listed);
    let route = |path: &str, names: &[&str]| json!({"endpoint": path, "input_query_strings": names, "backend": [{"url_pattern": "/a"}]});
    let wide = route("/a/{id}", &["page"]);
    let with_narrow = |names| json!({"endpoints": [wide, route("/a/3", names)]});
    let old = json!({"endpoints": [wide]});
    assert_eq!(
        usage.compare(old.clone(), with_narrow(&[])),
        [
            r#"GET /a/3 (in place of GET /a/{id}) stops forwarding "page", which 62 % of that route's requests carry"#
        ]
    );
    assert_eq!(usage.compare(old, with_narrow(&["page"])), [""; 0]);
}

#[test]
fn names_that_clients_choose_only_warn_and_are_quoted_only_to_who_may_see_them() {
    let mut usage = TestUsage::new().with("GET /a", InputKind::Query, "q", NameMatch::Wildcard);
    let warning = "GET /a stops accepting 1 name that its clients send under `*`";
    assert_eq!(
        usage.compare(query(&["*"]), query(&[])),
        [format!(r#"{warning}: "q" (62 %)"#)]
    );
    usage.shows_client_names = false;
    assert_eq!(usage.compare(query(&["*"]), query(&[])), [warning]);
}

#[test]
fn an_origin_in_use_is_lost_with_its_entry_or_with_cors() {
    let route = format!("{CORS_METHOD} {CORS_PATH}");
    let usage = TestUsage::new().with(
        &route,
        InputKind::CorsOrigin,
        "https://a",
        NameMatch::Listed,
    );
    let allowing = |origin: &str| json!({"version": 3, "extra_config": {"security/cors": {"allow_origins": [origin]}}});
    for new in [allowing("https://b"), json!({"version": 3})] {
        let found = usage.compare(allowing("https://a"), new);
        let lost = r#"CORS stops allowing the origin "https://a", which 62 % of its requests carry: --expect 'lost-input:OPTIONS /*'"#;
        assert!(found.iter().any(|line| line == lost), "{found:?}");
    }
}

#[test]
fn a_mistyped_denial_is_a_lost_protection_whatever_the_traffic() {
    let denying = |field: &str| with_backend(json!({}), json!({"deny": [field]}));
    assert_eq!(
        TestUsage::new().compare(denying("password_hash"), denying("passwordhash")),
        [r#"GET /a no longer hides "password_hash": --expect 'lost-protection:GET /a'"#]
    );
}

#[test]
fn a_new_host_warns_with_the_age_of_the_last_request() {
    let mut usage = using(InputKind::Query, "page");
    usage.now += 48 * HOUR_MS;
    let staging = with_backend(json!({}), json!({"host": ["staging-db:8080"]}));
    assert_eq!(
        usage.compare(document(json!({})), staging),
        ["GET /a calls staging-db:8080, which this fleet has never called; last request 2 d ago"]
    );
}

#[test]
fn a_backup_keeps_only_the_names_that_the_configuration_lists() {
    let mut usage =
        using(InputKind::Query, "page").with("GET /a", InputKind::Query, "q", NameMatch::Wildcard);
    usage.state = ClusterState::from_records(usage.state.for_backup().records()).unwrap();
    let found = usage.compare(query(&["page", "*"]), query(&[]));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains(r#""page""#), "{found:?}");
}

#[test]
fn the_values_of_variables_are_compared() {
    let with_values = |field: &str, rate: &str| {
        let limit = json!({"extra_config": {"qos/ratelimit/router": {"max_rate": "${json:RATE}"}}});
        let mut document = with_backend(limit, json!({"deny": ["${FIELD:-pin}"]}));
        document["@bundle"] = json!({"variables": {"RATE": rate}});
        if !field.is_empty() {
            document["@bundle"]["variables"]["FIELD"] = json!(field);
        }
        document
    };
    let usage = TestUsage::new();
    let found = usage.compare(with_values("", "1"), with_values("other", "0"));
    assert!(
        found[0].contains(r#"loses "max_rate""#) && found[1].contains(r#"hides "pin""#),
        "{found:?}"
    );
    assert_eq!(
        usage.compare(with_values("", "1"), with_values("pin", "2")),
        [""; 0]
    );
}

#[test]
fn a_protection_that_stays_but_is_switched_off_is_lost() {
    let with = |name: &str, options: &Value| document(json!({"extra_config": {name: options}}));
    for (name, on, off) in [
        (
            "qos/ratelimit/router",
            json!({"max_rate": 1}),
            json!({"max_rate": 1, "shadow_mode": true}),
        ),
        (
            "security/bot-detector",
            json!({"deny": ["a"]}),
            json!({"deny": []}),
        ),
    ] {
        let usage = TestUsage::new();
        assert_eq!(
            usage.compare(with(name, &on), with(name, &off)).len(),
            1,
            "{name}"
        );
        assert_eq!(usage.compare(with(name, &off), with(name, &on)), [""; 0]);
    }
}
