//! Tests which endpoints a configuration change affects.

use krakend_domain::GatewayKind;

use super::*;

fn impact(old: &Value, new: &Value, change: RolloutChange) -> ChangeImpact {
    super::impact(old.clone(), new.clone(), change)
}

fn document() -> Value {
    let extra = json!({
        "auth/validator": {"alg": "HS256"},
        "qos/ratelimit/router": {"client_max_rate": 5},
        "modifier/lua-proxy": {"sources": ["a.lua"]},
    });
    let backend = json!([{"url_pattern": "/a/{id}"}]);
    json!({
        "version": 3,
        "endpoints": [{"endpoint": "/a/{id}", "extra_config": extra, "backend": backend}],
        MANIFEST_KEY: {"files": {"a.lua": {"sha256": "1"}}},
    })
}

/// Whether the endpoint, its access and its limit count as changed.
fn flags(old: &Value, new: &Value, change: RolloutChange) -> [bool; 3] {
    let impact = &impact(old, new, change).0[&("/a/{id}".into(), "GET".into())];
    [
        impact.is_changed,
        impact.access_changed,
        impact.limit_changed,
    ]
}

#[test]
fn every_setting_but_timing_may_change_the_forwarded_request() {
    for (key, expected) in [("timeout", false), ("input_headers", true)] {
        let mut new = document();
        new["endpoints"][0][key] = json!("x");
        let impacts = impact(&document(), &new, RolloutChange::Version).0;
        assert_eq!(impacts.values().any(|it| it.forwarding_changed), expected);
    }
}

#[test]
fn each_edit_marks_only_what_it_can_affect() {
    type DocumentEdit = fn(&mut Value);
    let edits: [(DocumentEdit, [bool; 3]); 9] = [
        (
            |it| it["endpoints"][0]["input_headers"] = json!(["Authorization"]),
            [true, false, false],
        ),
        (
            |it| {
                it["endpoints"][0]["backend"][0] =
                    json!({"host": ["http://b"], "extra_config": {"auth/client-credentials": {}}})
            },
            [true, false, false],
        ),
        (|it| it["name"] = json!("new"), [false; 3]),
        (
            |it| it["extra_config"] = json!({"telemetry/logging": {}}),
            [false; 3],
        ),
        (|it| it["endpoints"][0]["method"] = json!("get"), [false; 3]),
        (|it| it["timeout"] = json!("9s"), [true, false, false]),
        (
            |it| it[MANIFEST_KEY]["files"]["a.lua"]["sha256"] = json!("2"),
            [true, true, false],
        ),
        (
            |it| it["endpoints"][0]["extra_config"]["auth/validator"] = json!({}),
            [true, true, false],
        ),
        (
            |it| it["endpoints"][0]["extra_config"]["qos/ratelimit/router"] = json!({}),
            [true, false, true],
        ),
    ];
    for (edit, expected) in edits {
        let mut new = document();
        edit(&mut new);
        assert_eq!(
            flags(&document(), &new, RolloutChange::Version),
            expected,
            "{new}"
        );
    }
}

#[test]
fn only_routing_and_listener_settings_affect_requests_without_a_route() {
    for (new, expected) in [
        (json!({"timeout": "9s"}), [false, false]),
        (
            json!({"extra_config": {"security/cors": {}, "router": {"return_error_msg": true}}}),
            [false, false],
        ),
        (
            json!({"extra_config": {"router": {"health_path": "/up"}}}),
            [true, false],
        ),
        (
            json!({"extra_config": {"plugin/http-server": {}}}),
            [true, false],
        ),
        (json!({"tls": {"enable_mtls": true}}), [false, true]),
    ] {
        let found = impact(&document(), &new, RolloutChange::Version).0;
        let found = &found[&(NO_ROUTE.into(), String::new())];
        assert_eq!(
            [found.is_changed, found.listener_changed],
            expected,
            "{new}"
        );
    }
}

#[test]
fn what_only_the_nodes_know_counts_as_changed() {
    let same = document();
    assert_eq!(
        flags(&same, &same, RolloutChange::Restart),
        [true, true, false]
    );
    assert_eq!(
        flags(&same, &same, RolloutChange::Gateway(GatewayKind::Krakend)),
        [true; 3]
    );
    let mut unbundled = document();
    unbundled[MANIFEST_KEY] = json!({});
    assert_eq!(
        flags(&unbundled, &unbundled, RolloutChange::Version),
        [true, true, false]
    );
}

#[test]
fn the_requests_of_a_renamed_or_shadowed_route_stay_together() {
    let old = document();
    for (paths, counted, judged) in [
        (json!([{"endpoint": "/a/{x}"}]), "/a/{id}", "/a/{x}"),
        (
            json!([old["endpoints"][0], {"endpoint": "/a/me"}]),
            "/a/me",
            "/a/{id}",
        ),
        (
            json!([{"endpoint": "/a/{x}"}, {"endpoint": "/a/me"}]),
            "/a/me",
            "/a/{x}",
        ),
    ] {
        let mut new = document();
        new["endpoints"] = paths;
        let found = impact(&old, &new, RolloutChange::Version).0;
        let of = |path: &str| &found[&(path.into(), "GET".into())];
        assert_eq!(of(counted).alias_path.as_deref(), Some(judged));
        assert!(of(judged).access_changed && !of(judged).is_added && !of(counted).is_removed);
    }
}

#[test]
fn the_requests_of_a_removed_route_count_for_the_wider_one_that_gets_them() {
    let wider = json!({"endpoint": "/a/{id}"});
    let fixed = json!({"endpoint": "/a/all", "extra_config": {"auth/validator": {}}, "backend": [{"url_pattern": "/all"}]});
    let (old, new) = (
        json!({"endpoints": [wider, fixed]}),
        json!({"endpoints": [wider]}),
    );
    let found = impact(&old, &new, RolloutChange::Version).0;
    let of = |path: &str| &found[&(path.into(), "GET".into())];
    assert_eq!(of("/a/all").alias_path.as_deref(), Some("/a/{id}"));
    assert!(of("/a/all").is_removed && of("/a/{id}").access_changed);
    assert_eq!(of("/a/{id}").former_backends, ["/all"]);
}

#[test]
fn the_requests_of_routes_that_overlap_in_part_are_judged_together() {
    let protected = json!({"endpoint": "/{tenant}/b", "extra_config": {"auth/validator": {}}});
    let old = json!({"endpoints": [protected]});
    let new = json!({"endpoints": [protected, {"endpoint": "/a/{id}"}]});
    let found = impact(&old, &new, RolloutChange::Version).0;
    let of = |path: &str| &found[&(path.into(), "GET".into())];
    assert_eq!(of("/a/{id}").alias_path.as_deref(), Some("/{tenant}/b"));
    assert!(of("/{tenant}/b").access_changed);
}

#[test]
fn a_moved_backend_is_named_in_both_versions() {
    let mut new = document();
    new["endpoints"][0]["backend"][0]["url_pattern"] = json!("/v2/{id}");
    let found = impact(&document(), &new, RolloutChange::Version).0;
    let found = &found[&("/a/{id}".into(), "GET".into())];
    assert_eq!(found.former_backends, ["/a/{id}"]);
    assert_eq!(found.added_backends, ["/v2/{id}"]);
    assert_eq!(found.replaced_backends.len(), 1);
}

#[test]
fn only_a_single_backend_without_a_fallback_is_mirrored() {
    let backend = |options: Value| json!({"extra_config": {"backend/http": options}});
    let with_code = backend(json!({"return_error_code": true}));
    let with_details = backend(json!({"return_error_code": true, "return_error_details": "a"}));
    let fallback = json!({"proxy": {"static": {"strategy": "errored"}}});
    for (mut endpoint, expected) in [
        (json!({"backend": [with_code]}), true),
        (json!({"backend": [{}], "output_encoding": "no-op"}), true),
        (json!({"backend": [{}]}), false),
        (json!({"backend": [with_code, with_code]}), false),
        (json!({"backend": [with_details]}), false),
        (
            json!({"backend": [with_code], "extra_config": fallback}),
            false,
        ),
    ] {
        endpoint["endpoint"] = json!("/a");
        let found = impact(
            &json!({}),
            &json!({"endpoints": [endpoint]}),
            RolloutChange::Version,
        );
        let found = &found.0[&("/a".into(), "GET".into())];
        assert_eq!(found.mirrors_backend_status, expected, "{endpoint}");
    }
}

#[test]
fn a_host_is_added_unless_the_endpoint_had_it_or_its_whole_list_is_in_use() {
    let document = |hosts: &[&str]| {
        json!({"version": 3, "host": ["c:80", "d:80"], "endpoints": [
            {"endpoint": "/a", "backend": [{"url_pattern": "/", "host": hosts}]},
            {"endpoint": "/z", "backend": [{"url_pattern": "/"}]},
        ]})
    };
    let old = document(&["a:80", "b:80"]);
    for (hosts, added) in [
        (&["a:80", "d:80"][..], &["http://d:80"][..]),
        (&["http://a:80/", "b:80", "e:80"], &["http://e:80"]),
        (&["a:80"], &[]),
        (&["d:80", "c:80"], &[]),
        (&[], &[]),
    ] {
        let impact = impact(&old, &document(hosts), RolloutChange::Version);
        assert_eq!(impact.for_endpoint("/a", "GET").added_hosts, added);
    }
}
