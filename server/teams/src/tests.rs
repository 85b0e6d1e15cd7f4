use krakend_bundle::{BundleManifest, FileRef};
use krakend_domain::Team;
use serde_json::{Value, json};

use super::*;

const JWK_URL: &str = "https://login.example.com/keys";

fn team(prefix: &str) -> Team {
    let typed = Team {
        prefixes: [prefix.into()].into(),
        hosts: [format!("http://{prefix}:8080/"), "*.Orders.svc".into()].into(),
        secrets: ["ORDERS_KEY".into()].into(),
        ..Team::default()
    };
    normalize_team(typed).expect("valid")
}

fn split(document: &Value) -> Composition {
    let teams = ["billing", "orders"].map(|name| (name.to_owned(), team(name)));
    let teams = teams.iter().map(|(name, team)| (name, team));
    Composition::split(document.to_string().as_bytes(), teams).expect("a document")
}

fn endpoint(path: &str) -> Value {
    json!({"endpoint": path, "backend": [{"host": ["http://orders:8080"], "url_pattern": "/"}]})
}

fn serving() -> Composition {
    split(
        &json!({"version": 3, "host": ["http://platform"], "endpoints": [
            endpoint("/orders/old"), endpoint("/status"), endpoint("billing"), endpoint("/orders-admin"),
        ]}),
    )
}

fn violations(team: &Team, text: &str) -> Vec<Violation> {
    let serving = serving();
    let part = match read_submitted(text.as_bytes(), &serving) {
        Ok(part) => part,
        Err(violations) => return violations,
    };
    let mut checker = GrantChecker::new("orders", team, &serving);
    checker.check_endpoints(&part);
    checker.into_violations()
}

/// The messages about a good endpoint in which `patch` replaces some members.
fn messages(team: &Team, patch: &Value) -> String {
    let mut endpoint = endpoint("/orders/{id}");
    for (key, value) in patch.as_object().expect("members") {
        endpoint[key] = value.clone();
    }
    let document = json!({"version": 3, "endpoints": [endpoint], "@bundle": {"variables": {"HOST": "billing"}}});
    let found = violations(team, &document.to_string());
    Vec::from_iter(found.into_iter().map(|violation| violation.message)).join("\n")
}

fn backend(members: Value) -> Value {
    json!({"backend": [members]})
}

fn extra(name: &str, options: Value) -> Value {
    json!({"extra_config": {name: options}})
}

fn parse(document: Vec<u8>) -> Value {
    serde_json::from_slice(&document).expect("JSON")
}

fn paths(document: &Value) -> Vec<&str> {
    let endpoints = document["endpoints"].as_array().expect("a list");
    let paths = endpoints
        .iter()
        .map(|endpoint| endpoint["endpoint"].as_str());
    paths.flatten().collect()
}

#[test]
fn what_the_grant_covers_passes() {
    for patch in [
        json!({"endpoint": "orders"}),
        json!({"endpoint": "/orders/*", "@comment": "${secret:OTHER}"}),
        backend(json!({"host": "API.orders.svc.", "url_pattern": "/?key=${secret:ORDERS_KEY}"})),
        extra(
            "auth/validator",
            json!({"jwk_url": "https://keys.orders.svc/k"}),
        ),
        extra(
            "github.com/devopsfaith/krakend-jsonschema",
            json!({"properties": {"url": {}, "URL": {}}}),
        ),
    ] {
        assert_eq!(messages(&team("orders"), &patch), "", "{patch}");
    }
}

#[test]
fn anything_outside_the_grant_is_refused_by_name() {
    let lua = "github.com/devopsfaith/krakend-lua/router";
    let hosts = |hosts: Value| backend(json!({"host": hosts}));
    for (patch, cause) in [
        (
            json!({"endpoint": "/billing"}),
            "/billing is outside the prefixes of team orders (/orders)",
        ),
        (json!({"endpoint": "billing"}), "/billing is outside"),
        (json!({"endpoint": "/Orders/x"}), "outside the prefixes"),
        (json!({"endpoint": "/orders-admin"}), "outside the prefixes"),
        (json!({"endpoint": "/orders{rest}"}), "outside the prefixes"),
        (json!({"endpoint": "//orders"}), "outside the prefixes"),
        (json!({"endpoint": "/{team}/x"}), "outside the prefixes"),
        (json!({"endpoint": "/orders/../billing"}), ".. segments"),
        (json!({"endpoint": "/orders/%2E%2e/billing"}), "without %"),
        (
            json!({"endpoint": "/orders/${secret:ORDERS_KEY}"}),
            "references",
        ),
        (json!({"Endpoint": "/billing"}), "another spelling"),
        (json!({"extra_conﬁg": {}}), "another spelling"),
        (
            hosts(json!(["http://billing:8080"])),
            "billing:8080 is not among the hosts",
        ),
        (hosts(json!(["http://orders"])), "orders:80 is not"),
        (
            hosts(json!(["http://orders:8080@billing"])),
            "billing:80 is not",
        ),
        (hosts(json!("orders:8080,billing")), "billing:80 is not"),
        (hosts(json!(["http://${HOST}"])), "billing:80 is not"),
        (
            hosts(json!(["http://${secret:ORDERS_KEY}.orders.svc"])),
            "written out",
        ),
        (hosts(json!([])), "platform:80 is not"),
        (
            json!({"backend": {"HOST": ["http://billing"]}}),
            "billing:80 is not",
        ),
        (
            extra("auth/validator", json!({"JWK_URL": JWK_URL})),
            "login.example.com:443 is not",
        ),
        (
            extra(
                "krakend-node/auth",
                json!({"issuers": [{"jwk_url": JWK_URL}]}),
            ),
            "login.example.com",
        ),
        (
            extra("krakend-node/forward-auth", json!({"url": "http://a"})),
            "a:80 is not",
        ),
        (
            extra("auth/validator", json!({"jwk_local_path": "/etc/k"})),
            "the file /etc/k",
        ),
        (
            extra(lua, json!({"pre": ""})),
            "may not use \"modifier/lua-endpoint\"",
        ),
        (
            json!({"Extra_Config": [{"plugin/req-resp-modifier": {}}]}),
            "may not use",
        ),
        (
            extra("auth/validatr", json!({})),
            "may not use \"auth/validatr\"",
        ),
        (
            extra("proxy", json!({"a": "${secret:BILLING_KEY}"})),
            "${secret:BILLING_KEY} is not among",
        ),
        (extra("proxy", json!({"a": "${HOME}"})), "add HOME to"),
        (
            extra("proxy", json!({"a": "${json:HOST}"})),
            "could bring any setting",
        ),
        (
            extra("proxy", json!({"a": "{{ env \"HOME\" }}"})),
            "as a template",
        ),
    ] {
        let found = messages(&team("orders"), &patch);
        assert!(found.contains(cause), "{patch}: {found}");
    }
}

#[test]
fn a_team_s_document_has_nothing_but_endpoints() {
    for (text, pointer, cause) in [
        (
            r#"{"endpoints": [], "timeout": "1s"}"#,
            "/timeout",
            "root setting",
        ),
        (
            r#"{"endpoints": [], "Endpoints": []}"#,
            "/Endpoints",
            "root setting",
        ),
        (
            r#"{"endpoints": [], "@accepted_findings": []}"#,
            "/@accepted_findings",
            "only the platform",
        ),
        (
            r#"{"endpoints": [], "version": 4}"#,
            "/version",
            "syntax is version 3",
        ),
        (r#"{"version": 3}"#, "", "an empty list removes"),
        (
            r#"{"endpoints": [{"a": 1, "a": 2}]}"#,
            "",
            "\"a\" occurs twice",
        ),
        (r#"{"endpoints": [,]}"#, "", "line 1 column 16"),
    ] {
        let found = violations(&team("orders"), text);
        assert_eq!(found[0].pointer, pointer, "{text}");
        assert!(found[0].message.contains(cause), "{found:?}");
    }
    assert_eq!(
        violations(&team("orders"), "\u{feff}{\"endpoints\": []}"),
        []
    );
}

#[test]
fn required_protections_hold_with_their_fixed_options() {
    let validator = json!({"jwk_url": JWK_URL});
    let team = Team {
        required: [("auth/validator".into(), validator.to_string())].into(),
        exempt: vec!["GET /orders/health".parse().expect("a pattern")],
        ..team("orders")
    };
    let widened = json!({"extra_config": {"auth/validator": validator, "krakend-node/auth": {"key_or_token": true}}});
    for (patch, cause) in [
        (
            extra(
                "auth/validator",
                json!({"jwk_url": JWK_URL, "roles": ["a"]}),
            ),
            "",
        ),
        (json!({"endpoint": "/orders/health"}), ""),
        (
            json!({"endpoint": "/orders/health", "method": "POST"}),
            "must have \"auth/validator\"",
        ),
        (
            extra("auth/validator", json!({})),
            "must have \"auth/validator\"",
        ),
        (
            extra("auth/validator", json!({"jwk_url": "http://orders:8080"})),
            "must have \"jwk_url\"",
        ),
        (widened, "would admit requests"),
    ] {
        let found = messages(&team, &patch);
        assert!(
            found.contains(cause) && found.is_empty() == cause.is_empty(),
            "{patch}: {found}"
        );
    }
}

#[test]
fn a_grant_can_require_a_limit_on_the_calls_to_each_backend() {
    const NAMESPACE: &str = "krakend-node/concurrency";
    let team = Team {
        required: [(NAMESPACE.into(), json!({"max_calls": 20}).to_string())].into(),
        ..team("orders")
    };
    let with_limit = |options: Value| {
        backend(
            json!({"host": ["http://orders:8080"], "url_pattern": "/", "extra_config": {NAMESPACE: options}}),
        )
    };
    assert_eq!(
        messages(
            &team,
            &with_limit(json!({"max_calls": 20, "max_queued": 5}))
        ),
        ""
    );
    for patch in [json!({}), with_limit(json!({"max_calls": 21}))] {
        assert!(
            messages(&team, &patch).contains("each backend must have"),
            "{patch}"
        );
    }
}

#[test]
fn a_team_cannot_add_an_option_that_undoes_the_fixed_ones() {
    let service = json!({"url": "http://orders:8080/auth"});
    let blocked = json!({"CIDR": ["10.0.0.0/8"]});
    for (namespace, fixed, option, value) in [
        (
            "krakend-node/forward-auth",
            &service,
            "omit_headers",
            json!(["X-Forwarded-Uri"]),
        ),
        (
            "krakend-node/forward-auth",
            &service,
            "cache_ttl",
            json!("1h"),
        ),
        ("krakend-node/ip-filter", &blocked, "allow", json!(true)),
    ] {
        let mut options = fixed.clone();
        options[option] = value;
        let findings_with = |fixed: &Value| {
            let team = Team {
                required: [(namespace.into(), fixed.to_string())].into(),
                ..team("orders")
            };
            messages(&team, &extra(namespace, options.clone()))
        };
        assert!(findings_with(fixed).contains(option), "{option}");
        assert_eq!(findings_with(&options), "");
        assert_eq!(findings_with(&json!({})), "");
    }
}

#[test]
fn a_spec_stays_under_the_prefixes_and_uses_only_the_team_s_secrets() {
    let team = team("orders");
    let serving = serving();
    for (url, key, count) in [
        ("/orders/7?a=/..", "${secret:ORDERS_KEY}", 0),
        ("http://localhost/billing", "", 1),
        ("/orders/%2e%2e/billing", "${secret:BILLING_KEY}", 2),
    ] {
        let spec = json!({"in": {"url": url, "header": {"Key": key}}, "out": {"status_code": 200}});
        let mut checker = GrantChecker::new("orders", &team, &serving);
        checker.check_spec("specs/a.json", spec.to_string().as_bytes());
        assert_eq!(checker.into_violations().len(), count, "{url}");
    }
}

#[test]
fn a_team_replaces_only_its_own_endpoints() {
    let mut composition = serving();
    let text = json!({"endpoints": [endpoint("/orders/new")]}).to_string();
    let part = read_submitted(text.as_bytes(), &composition).expect("valid");
    composition.replace("orders", part);
    let document = parse(composition.into_document());
    assert_eq!(
        paths(&document),
        ["/status", "/orders-admin", "billing", "/orders/new"]
    );
    assert_eq!(parse(split(&document).into_document()), document);
}

#[test]
fn the_platform_s_version_keeps_the_teams_endpoints_with_their_files_and_variables() {
    let file = FileRef::from_content(b"");
    let mut adopted = endpoint("/orders/${STAGE}");
    adopted["extra_config"] = json!({"modifier/lua-proxy": {"sources": ["a.lua"]}});
    let old = json!({"version": 3, "endpoints": [adopted], "@bundle": {
        "files": {"a.lua": file, "gone.lua": file},
        "specs": {"specs/@teams/orders/a.json": file},
        "variables": {"STAGE": "prod", "GONE": ""},
    }});
    let mut new = split(
        &json!({"version": 3, "name": "${literal}", "endpoints": [endpoint("/orders/stale")]}),
    );
    new.take_teams_from(split(&old));
    let document = parse(new.into_document());
    assert_eq!(document["endpoints"], old["endpoints"]);
    assert_eq!(document["name"], "$${literal}");
    assert_eq!(
        document["@bundle"],
        json!({"files": {"a.lua": file}, "variables": {"STAGE": "prod"}})
    );
}

#[test]
fn one_team_s_secret_turns_no_other_text_into_a_reference() {
    let mut composition =
        split(&json!({"version": 3, "endpoints": [endpoint("/billing/${HOME}")]}));
    let manifest = BundleManifest {
        variables: Some([("A".into(), "${secret:X}".into())].into()),
        specs: [("specs/a.json".into(), FileRef::from_content(b""))].into(),
        ..BundleManifest::default()
    };
    let text =
        manifest.attach(r#"{"endpoints": [{"a": "${A} $${B} ${C:-c} ${secret:ORDERS_KEY}"}]}"#);
    let part = read_submitted(text.as_bytes(), &composition).expect("valid");
    composition.replace("orders", part);
    let document = parse(composition.into_document());
    assert_eq!(paths(&document), ["/billing/$${HOME}"]);
    assert_eq!(
        document["endpoints"][1]["a"],
        "$${secret:X} $${B} c ${secret:ORDERS_KEY}"
    );
    assert!(document["@bundle"]["specs"]["specs/@teams/orders/a.json"].is_object());
}

#[test]
fn declarations_are_confined_to_the_team() {
    let scoped = |text: &str| {
        let scoped = scope_declarations(
            &team("orders"),
            vec![text.parse().expect("a finding")],
            false,
        );
        scoped
            .ok()
            .map(|all| Vec::from_iter(all.iter().map(ToString::to_string)).join(" "))
    };
    assert_eq!(
        scoped("slow").as_deref(),
        Some("slow:/orders slow:/orders/*")
    );
    assert_eq!(
        scoped("errors:/orders/*").as_deref(),
        Some("errors:/orders/*")
    );
    for foreign in ["errors:/orders*", "errors:/*", "removed:/billing", "memory"] {
        assert_eq!(scoped(foreign), None, "{foreign}");
    }
}

#[test]
fn a_grant_that_would_not_mean_what_it_says_is_refused() {
    let with_prefix = |prefix: &str| Team {
        prefixes: [prefix.into()].into(),
        ..Team::default()
    };
    assert_eq!(
        normalize_team(with_prefix(" v1/orders/* ")),
        Ok(with_prefix("/v1/orders"))
    );
    for prefix in ["/", "/{team}", "/a//b", "/a/..", "/__health", "/orders*"] {
        assert!(normalize_team(with_prefix(prefix)).is_err(), "{prefix}");
    }
    for host in ["*", "a/b", "a:port", "*a", "user@a", ""] {
        let team = Team {
            hosts: [host.into()].into(),
            ..with_prefix("/a")
        };
        assert!(normalize_team(team).is_err(), "{host}");
    }
}

#[test]
fn an_open_endpoint_takes_no_requests_from_a_protected_route_of_the_platform() {
    let protected = |path: &str| {
        let mut endpoint = endpoint(path);
        endpoint["extra_config"] = json!({"auth/api-keys": {"roles": ["admin"]}});
        endpoint
    };
    let count_violations = |platform: Value, own: Value, team: &Team| {
        let serving = split(&json!({"version": 3, "endpoints": [platform]}));
        let part = TeamEndpoints {
            endpoints: vec![own],
            ..TeamEndpoints::default()
        };
        let mut checker = GrantChecker::new("orders", team, &serving);
        checker.check_endpoints(&part);
        checker.into_violations().len()
    };
    let orders = team("orders");
    let exempt = Team {
        exempt: orders.patterns().collect(),
        ..orders.clone()
    };
    let own = "/orders/{id}";
    for route in ["/{tenant}/admin", "/*"] {
        assert_eq!(
            count_violations(protected(route), endpoint(own), &orders),
            1,
            "{route}"
        );
        assert_eq!(
            count_violations(protected(route), protected(own), &orders),
            0
        );
        assert_eq!(
            count_violations(protected(route), endpoint(own), &exempt),
            0
        );
        assert_eq!(count_violations(endpoint(route), endpoint(own), &orders), 0);
    }
    assert_eq!(
        count_violations(protected("/users/{id}"), endpoint(own), &orders),
        0
    );
}
