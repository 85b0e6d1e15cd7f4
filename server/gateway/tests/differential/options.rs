//! The options that generated configurations use: each option's name, and the JSON values to choose from.

pub type OptionTable = &'static [(&'static str, &'static [&'static str])];

pub const ENDPOINT_KEYS: OptionTable = &[
    (
        "input_query_strings",
        &[r#"["*"]"#, r#"["q", "a"]"#, r#"["page", "n"]"#],
    ),
    (
        "input_headers",
        &[
            r#"["*"]"#,
            r#"["X-A", "Accept"]"#,
            r#"["User-Agent", "Cookie", "x-b"]"#,
            r#"["Authorization", "Content-Type"]"#,
            // Many real configurations list headers that no gateway forwards unchanged.
            r#"["User-Agent", "Host", "Connection", "Content-Length", "Cookie", "Accept-Encoding"]"#,
            r#"["Authorization", "Content-Type", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"]"#,
        ],
    ),
    ("cache_ttl", &[r#""0s""#, r#""1m30s""#]),
];

/// Options that only a few generated endpoints get.
pub const RARE_ENDPOINT_KEYS: OptionTable = &[
    ("concurrent_calls", &["2", "3"]),
    // The backends of an endpoint with this timeout respond either immediately or after two seconds.
    ("timeout", &[r#""1s""#]),
];

/// Options for backends whose response the gateway decodes, so not for `no-op` endpoints.
pub const BACKEND_KEYS: OptionTable = &[
    (
        "encoding",
        &[
            r#""safejson""#,
            r#""string""#,
            r#""json""#,
            r#""xml""#,
            r#""rss""#,
        ],
    ),
    ("is_collection", &["true"]),
    (
        "target",
        &[r#""a""#, r#""a.b""#, r#""name""#, r#""collection""#],
    ),
    (
        "allow",
        &[
            r#"["id", "a.b"]"#,
            r#"["a", "c.d.e"]"#,
            r#"["collection"]"#,
            r#"["a.b", "a", "a.c"]"#,
            r#"["a", "a.b.c"]"#,
        ],
    ),
    (
        "deny",
        &[
            r#"["id", "a.b"]"#,
            r#"["a.c", "c"]"#,
            r#"["a.b.c", "a.b", "collection"]"#,
        ],
    ),
    (
        "mapping",
        &[
            r#"{"id": "key", "a": "b.c"}"#,
            r#"{"collection": "items"}"#,
            r#"{"a.b": "flat", "id": "id"}"#,
        ],
    ),
    ("group", &[r#""one""#, r#""two""#]),
];

pub const ANY_BACKEND_KEYS: OptionTable = &[
    (
        "method",
        &[
            r#""GET""#,
            r#""POST""#,
            r#""HEAD""#,
            r#""delete""#,
            r#""PUT""#,
        ],
    ),
    (
        "input_headers",
        &[
            r#"["X-A"]"#,
            r#"["*"]"#,
            r#"["User-Agent", "Content-Type", "X-Forwarded-For"]"#,
        ],
    ),
    ("input_query_strings", &[r#"["q"]"#, r#"["*"]"#]),
];

pub const SERVICE: OptionTable = &[
    (
        "router",
        &[
            r#"{"return_error_msg": true}"#,
            r#"{"auto_options": true, "hide_version_header": true}"#,
            r#"{"remove_extra_slash": true}"#,
            r#"{"disable_redirect_fixed_path": true, "disable_redirect_trailing_slash": true}"#,
            r#"{"disable_handle_method_not_allowed": true}"#,
            r#"{"disable_path_decoding": true}"#,
            r#"{"health_path": "/health", "return_error_msg": true, "auto_options": true}"#,
            r#"{"forwarded_by_client_ip": true, "remote_ip_headers": ["X-Real-Ip"], "trusted_proxies": ["127.0.0.0/8"]}"#,
        ],
    ),
    (
        "security/cors",
        &[
            r#"{"allow_origins": ["*"], "allow_methods": ["GET", "POST"], "allow_headers": ["X-A"], "max_age": "12h"}"#,
            r#"{"allow_origins": ["https://app.test", "https://*.shop.test"], "allow_credentials": true, "expose_headers": ["X-Backend"]}"#,
            r#"{}"#,
            r#"{"allow_origins": ["*"], "allow_headers": ["*"], "expose_headers": ["Content-Length", "Content-Type"], "allow_credentials": true}"#,
            r#"{"allow_origins": [], "allow_methods": ["GET", "HEAD", "DELETE", "OPTIONS"], "allow_private_network": true, "options_passthrough": true}"#,
            r#"{"allow_origins": ["https://app.test"], "options_success_status": 200, "max_age": "10s"}"#,
        ],
    ),
    (
        "security/http",
        &[
            r#"{"frame_deny": true, "content_type_nosniff": true, "browser_xss_filter": true, "referrer_policy": "same-origin"}"#,
            r#"{"allowed_hosts": ["gateway.test"], "content_security_policy": "default-src 'self'", "custom_frame_options_value": "SAMEORIGIN"}"#,
        ],
    ),
    (
        "security/bot-detector",
        &[r#"{"deny": ["Bad"], "patterns": ["(?i)crawler"], "allow": ["Good crawler"]}"#],
    ),
];

pub const ENDPOINT: OptionTable = &[
    (
        "proxy",
        &[
            r#"{"sequential": true}"#,
            r#"{"static": {"data": {"extra": [1, 2.50], "b": null}, "strategy": "always"}}"#,
            r#"{"static": {"data": {"id": "fallback"}, "strategy": "errored"}}"#,
            r#"{"static": {"data": {"id": "x"}, "strategy": "incomplete"}}"#,
            r#"{"flatmap_filter": [{"type": "move", "args": ["a.b", "moved"]}, {"type": "del", "args": ["id"]}]}"#,
            r#"{"flatmap_filter": [{"type": "del", "args": ["collection.*.a", "a.*"]}, {"type": "move", "args": ["collection.*.b", "collection.*.c"]}]}"#,
            r#"{"static": {"data": {"name": {"a": [1e3, "<b>"]}}, "strategy": "success"}}"#,
            r#"{"static": {"data": {"id": 7}, "strategy": "complete"}, "sequential": true}"#,
        ],
    ),
    (
        "validation/json-schema",
        &[
            r#"{"type": "object", "properties": {"a": {"type": "string", "minLength": 2}}, "additionalProperties": false}"#,
            r#"{"type": "object", "required": ["a"], "properties": {"a": {"type": "integer", "maximum": 5}}}"#,
        ],
    ),
    (
        "auth/validator",
        &[
            r#"{"alg": "HS256", "jwk_url": "http://backend.test/keys", "disable_jwk_security": true, "cache": true, "issuer": "https://issuer.test", "audience": ["one", "two"], "propagate_claims": [["sub", "x-user"], ["level", "x-level"], ["nested.a", "x-nested"]]}"#,
            r#"{"alg": "HS256", "jwk_url": "http://backend.test/keys", "disable_jwk_security": true, "roles": ["admin"], "roles_key": "groups", "scopes": ["read", "write"], "scopes_key": "scope", "scopes_matcher": "all"}"#,
        ],
    ),
    (
        "qos/ratelimit/router",
        &[
            r#"{"max_rate": 1, "capacity": 1, "every": "1h"}"#,
            r#"{"client_max_rate": 2, "strategy": "header", "key": "X-A", "every": "1h"}"#,
            r#"{"client_max_rate": 2, "strategy": "ip", "max_rate": 4, "every": "1h"}"#,
        ],
    ),
    (
        "modifier/lua-proxy",
        &[
            r#"{"pre": "local r = request.load(); r:headers('X-Lua', r:path()); r:query(r:query() .. '&l=1')", "post": "local r = response.load(); local d = r:data(); d:set('lua', r:isComplete()); d:del('id')"}"#,
        ],
    ),
    (
        "security/bot-detector",
        &[r#"{"deny": ["tester"], "empty_user_agent_is_bot": true}"#],
    ),
];

pub const BACKEND: OptionTable = &[
    (
        "backend/http",
        &[
            r#"{"return_error_details": "failed"}"#,
            r#"{"return_error_code": true}"#,
            r#"{"return_error_details": "name", "return_error_code": true}"#,
        ],
    ),
    ("qos/http-cache", &["{}", r#"{"shared": true}"#]),
    (
        "qos/ratelimit/proxy",
        &[r#"{"max_rate": 1, "capacity": 2, "every": "1h"}"#],
    ),
    (
        "qos/circuit-breaker",
        &[r#"{"interval": 60, "timeout": 60, "max_errors": 1}"#],
    ),
    (
        "proxy",
        &[
            r#"{"flatmap_filter": [{"type": "move", "args": ["a.b", "moved"]}, {"type": "append", "args": ["a", "b"]}]}"#,
            r#"{"flatmap_filter": [{"type": "move", "args": ["collection.*.a", "collection.*.z"]}, {"type": "del", "args": ["collection.0", "name"]}]}"#,
            r#"{"shadow": true}"#,
        ],
    ),
    (
        "modifier/lua-backend",
        &[
            r#"{"pre": "local r = request.load(); r:headers('X-Lua', r:method())", "post": "local r = response.load(); r:data():set('lua', r:statusCode())"}"#,
        ],
    ),
];

/// What the reference for version 3 lacks.
pub const ENDPOINT_OF_VERSION_4: OptionTable = &[
    (
        "validation/cel",
        &[
            r#"[{"check_expr": "req_method in ['GET', 'POST'] && req_path.matches('^/e[0-9]+(/7)?')"}]"#,
            r#"[{"check_expr": "!('X-A' in req_headers) || req_headers['X-A'][0] != '2'"}]"#,
            r#"[{"check_expr": "!('q' in req_querystring) || req_querystring['q'].all(q, size(q) < 2)"}]"#,
            r#"[{"check_expr": "!has(req_params.Id) || int(req_params.Id) < 10"}]"#,
            r#"[{"check_expr": "resp_completed"}, {"check_expr": "!('name' in resp_data)"}]"#,
            r#"[{"check_expr": "!has(resp_data.a) || !has(resp_data.a.b)"}]"#,
            r#"[{"check_expr": "timestamp(now) > timestamp('2020-01-01T00:00:00Z') && req_method != 'PUT'"}]"#,
        ],
    ),
    (
        "auth/validator",
        &[
            r#"{"alg": "HS256", "jwk_url": "http://backend.test/keys", "disable_jwk_security": true, "roles": ["admin"], "roles_key": "groups", "www_authenticate": {"auth_scheme": "Bearer", "params": [{"key": "realm", "value": "shop"}]}}"#,
            r#"{"alg": "HS256", "jwk_url": "http://backend.test/keys", "disable_jwk_security": true, "propagate_claims": [["groups.0", "x-group"], ["nested.*", "x-nested"]]}"#,
        ],
    ),
];

pub const BACKEND_OF_VERSION_4: OptionTable = &[
    ("proxy", &[r#"{"escape_url_params": true}"#]),
    (
        "validation/cel",
        &[
            r#"[{"check_expr": "req_method != 'DELETE' && size(req_headers) > 0"}]"#,
            r#"[{"check_expr": "resp_metadata_status < 400"}]"#,
            r#"[{"check_expr": "!('id' in resp_data) || size(resp_data) > 2"}]"#,
        ],
    ),
    (
        "modifier/martian",
        &[
            r#"{"header.Modifier": {"scope": ["request", "response"], "name": "X-Martian", "value": "1"}}"#,
            r#"{"header.Blacklist": {"scope": ["request", "response"], "names": ["X-A", "X-Backend"]}}"#,
            r#"{"header.Copy": {"scope": ["request"], "from": "X-A", "to": "X-Copy"}}"#,
            r#"{"header.Append": {"scope": ["request"], "name": "X-A", "value": "more"}}"#,
            r#"{"querystring.Modifier": {"scope": ["request"], "name": "q", "value": "a b"}}"#,
            r#"{"body.Modifier": {"scope": ["request"], "contentType": "application/json", "body": "eyJhIjoxfQ=="}}"#,
            r#"{"url.Modifier": {"scope": ["request"], "path": "/elsewhere", "query": "z=1"}}"#,
            r#"{"header.Filter": {"scope": ["request"], "name": "X-A", "value": "1", "modifier": {"header.Modifier": {"scope": ["request"], "name": "X-If", "value": "1"}}, "else": {"header.Modifier": {"scope": ["request"], "name": "X-Else", "value": "1"}}}}"#,
            r#"{"fifo.Group": {"scope": ["request", "response"], "modifiers": [{"header.Modifier": {"scope": ["request"], "name": "X-A", "value": "first"}}, {"header.Copy": {"scope": ["request"], "from": "X-A", "to": "X-B"}}]}}"#,
            r#"{"stash.Modifier": {"scope": ["request", "response"], "headerName": "X-Stash"}}"#,
        ],
    ),
];

/// URL suffixes for sequential backends, which refer to fields of the first backend's response.
pub const CHAINED_URL_SUFFIXES: &[&str] = &[
    "/{resp0_id}",
    "/{resp0_a.b}",
    "/{resp0_name}/x",
    "?from={resp0_id}",
    "?from={resp0_a}&b=1",
    "/{resp0_collection}",
];
/// The value of `sequential_propagated_params`, for backends whose URL does not refer to an earlier response.
pub const PROPAGATED_PARAMS: &str = r#"["resp0_id", "resp0_a.b"]"#;
