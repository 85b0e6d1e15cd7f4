//! One row for each namespace. Those of the Enterprise edition are as listed in KrakenD's published schema.

use super::ConfigLevel::{Agent, Backend, Endpoint, Service};
use super::NamespaceEffect::{
    Access, BackendCredentials, Breaker, Cache, Cors, Guard, HostPolicy, Passive, RateLimit, Rule,
    Schema, Traffic,
};
use super::{ConfigLevel, Edition, NamespaceEffect, NamespaceSpec};

/// The options that name files in `tls` and `client_tls`.
pub const TLS_FILE_OPTIONS: &[&str] = &["ca_certs", "certificate", "private_key", "public_key"];
const LUA_RULE_OPTIONS: &[&str] = &["pre", "post", "sources"];
const JWK_FILE_OPTIONS: &[&str] = &["jwk_local_path", "jwk_local_ca"];
const JWK_URL_OPTIONS: &[&str] = &["jwk_url", "secret_url"];

/// Every namespace that a gateway reads.
pub static NAMESPACES: &[NamespaceSpec] = &[
    community("plugin/http-server", Guard)
        .at(&[Service])
        .long_name("github_com/devopsfaith/krakend/transport/http/server/handler"),
    community("plugin/http-client", Guard)
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend/transport/http/client/executor"),
    community("plugin/req-resp-modifier", Guard)
        .at(&[Endpoint, Backend])
        .long_name("github.com/devopsfaith/krakend/proxy/plugin"),
    community("proxy", Traffic)
        .data(&["static"])
        .open_to_teams()
        .at(&[Endpoint, Backend])
        .long_name("github.com/devopsfaith/krakend/proxy"),
    community("router", Traffic)
        .data(&["error_body"])
        .at(&[Service])
        .long_name("github_com/luraproject/lura/router/gin")
        .rules(&["max_payload"]),
    community("qos/http-cache", Cache)
        .open_to_teams()
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-httpcache"),
    community("qos/circuit-breaker", Breaker)
        .open_to_teams()
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-circuitbreaker/gobreaker"),
    community("auth/client-credentials", BackendCredentials)
        .open_to_teams()
        .urls(&["token_url"])
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-oauth2-clientcredentials"),
    community("auth/validator", Access)
        .open_to_teams()
        .urls(JWK_URL_OPTIONS)
        .at(&[Endpoint])
        .long_name("github.com/devopsfaith/krakend-jose/validator")
        .files(JWK_FILE_OPTIONS)
        .public_urls(&["jwk_url"]),
    // It only tunes the cache of key sets.
    community("auth/jwk-client", Passive),
    community("auth/signer", Guard)
        .urls(JWK_URL_OPTIONS)
        .at(&[Endpoint])
        .long_name("github.com/devopsfaith/krakend-jose/signer")
        .files(JWK_FILE_OPTIONS)
        .public_urls(&["jwk_url"]),
    community("auth/revoker", Guard)
        .at(&[Service])
        .long_name("github_com/devopsfaith/bloomfilter"),
    community("security/bot-detector", Access)
        .open_to_teams()
        .at(&[Service, Endpoint])
        .long_name("github_com/devopsfaith/krakend-botdetector")
        .rules(&["deny", "patterns", "empty_user_agent_is_bot"]),
    community("security/http", HostPolicy)
        .at(&[Service])
        .long_name("github_com/devopsfaith/krakend-httpsecure"),
    community("security/cors", Cors)
        .at(&[Service])
        .long_name("github_com/devopsfaith/krakend-cors"),
    community("validation/cel", Rule)
        .open_to_teams()
        .at(&[Endpoint, Backend])
        .long_name("github.com/devopsfaith/krakend-cel"),
    community("validation/json-schema", Schema)
        .data(&["*"])
        .open_to_teams()
        .at(&[Endpoint])
        .long_name("github.com/devopsfaith/krakend-jsonschema"),
    community("async/amqp", Traffic)
        .at(&[Agent])
        .long_name("github.com/devopsfaith/krakend-amqp/agent"),
    community("backend/amqp/consumer", Traffic)
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-amqp/consume"),
    community("backend/amqp/producer", Traffic)
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-amqp/produce"),
    community("backend/lambda", Traffic)
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-lambda"),
    community("backend/pubsub/publisher", Traffic)
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-pubsub/publisher"),
    community("backend/pubsub/subscriber", Traffic)
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-pubsub/subscriber"),
    community("backend/graphql", Traffic)
        .data(&["variables"])
        .open_to_teams()
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend/transport/http/client/graphql")
        .files(&["query_path"]),
    community("backend/http", Traffic)
        .open_to_teams()
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend/http"),
    community("telemetry/gelf", Passive).long_name("github_com/devopsfaith/krakend-gelf"),
    community("telemetry/logging", Passive).long_name("github_com/devopsfaith/krakend-gologging"),
    community("telemetry/logstash", Passive).long_name("github_com/devopsfaith/krakend-logstash"),
    community("telemetry/metrics", Passive).long_name("github_com/devopsfaith/krakend-metrics"),
    community("telemetry/influx", Passive).long_name("github_com/letgoapp/krakend-influx"),
    community("telemetry/opencensus", Passive)
        .long_name("github_com/devopsfaith/krakend-opencensus"),
    community("modifier/lua-endpoint", Guard)
        .at(&[Service, Endpoint])
        .long_name("github.com/devopsfaith/krakend-lua/router")
        .rules(LUA_RULE_OPTIONS)
        .files(&["sources"]),
    community("modifier/lua-proxy", Guard)
        .at(&[Endpoint])
        .long_name("github.com/devopsfaith/krakend-lua/proxy")
        .rules(LUA_RULE_OPTIONS)
        .files(&["sources"]),
    community("modifier/lua-backend", Guard)
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-lua/proxy/backend")
        .rules(LUA_RULE_OPTIONS)
        .files(&["sources"]),
    community("modifier/martian", Traffic)
        .at(&[Backend])
        .long_name("github.com/devopsfaith/krakend-martian"),
    community("backend/http/client", Traffic)
        .open_to_teams()
        .urls(&["proxy_address"])
        .at(&[Backend])
        .files(TLS_FILE_OPTIONS),
    community("qos/ratelimit/router", RateLimit)
        .open_to_teams()
        .at(&[Endpoint]),
    community("qos/ratelimit/proxy", RateLimit)
        .open_to_teams()
        .at(&[Backend]),
    community("telemetry/opentelemetry", Passive).open_to_teams(),
    community("async/kafka", Traffic).at(&[Agent]),
    community("backend/pubsub/publisher/kafka", Traffic).at(&[Backend]),
    community("backend/pubsub/subscriber/kafka", Traffic).at(&[Backend]),
    community("documentation/openapi", Passive)
        .data(&["*"])
        .open_to_teams(),
    community("documentation/postman", Passive)
        .data(&["*"])
        .open_to_teams(),
    enterprise("ai/classifiers", Traffic),
    enterprise("ai/llm", Traffic).data(&["*"]),
    enterprise("ai/mcp", Traffic).data(&["*"]),
    enterprise("ai/prompt-guard", Guard),
    enterprise("ai/providers", Traffic),
    enterprise("ai/router", Traffic),
    enterprise("ai/semantic-cache", Cache),
    enterprise("auth/api-keys", Access)
        .open_to_teams()
        .inheriting()
        .at(&[Service, Endpoint])
        .fleet_wide(),
    enterprise("auth/aws-sigv4", BackendCredentials),
    enterprise("auth/basic", Access)
        .open_to_teams()
        .inheriting()
        .at(&[Service, Endpoint])
        .files(&["htpasswd_path"])
        .secrets(&["users"]),
    enterprise("auth/gcp", BackendCredentials),
    enterprise("auth/ntlm", BackendCredentials),
    enterprise("backend/conditional", Traffic),
    enterprise("backend/grpc", Traffic),
    enterprise("backend/soap", Traffic),
    enterprise("backend/static-filesystem", Traffic),
    enterprise("generator/openapi", Passive).data(&["*"]),
    enterprise("governance/processors", Guard),
    enterprise("governance/quota", RateLimit),
    enterprise("grpc", Traffic),
    enterprise("modifier/body-generator", Traffic),
    enterprise("modifier/jmespath", Traffic),
    enterprise("modifier/request-body-extractor", Traffic),
    enterprise("modifier/request-body-extractor/early", Traffic),
    enterprise("modifier/request-body-generator", Traffic),
    enterprise("modifier/response-body", Guard),
    enterprise("modifier/response-body-generator", Traffic),
    enterprise("modifier/response-headers", Traffic).at(&[Service]),
    enterprise("plugin/middleware", Guard),
    enterprise("qos/circuit-breaker/http", Breaker)
        .open_to_teams()
        .at(&[Backend]),
    enterprise("qos/ratelimit/router/redis", RateLimit)
        .open_to_teams()
        .at(&[Endpoint])
        .fleet_wide(),
    enterprise("qos/ratelimit/service", RateLimit).at(&[Service]),
    enterprise("qos/ratelimit/service/redis", RateLimit)
        .at(&[Service])
        .fleet_wide(),
    enterprise("qos/ratelimit/tiered", RateLimit)
        .open_to_teams()
        .at(&[Service, Endpoint])
        .fleet_wide(),
    enterprise("redis", Passive),
    enterprise("security/policies", Access),
    enterprise("server/static-filesystem", Traffic),
    enterprise("server/virtualhost", Traffic),
    enterprise("telemetry/ganalytics", Passive),
    enterprise("telemetry/instana", Passive),
    enterprise("telemetry/moesif", Passive).secrets(&["application_id"]),
    enterprise("telemetry/newrelic", Passive),
    enterprise("telemetry/opentelemetry-security", Passive),
    enterprise("validation/response-json-schema", Guard).data(&["*"]),
    enterprise("websocket", Traffic).open_to_teams(),
    enterprise("workflow", Traffic).data(&["*"]),
    enterprise("github_com/devopsfaith/krakend-swagger", Passive).data(&["*"]),
    enterprise("github_com/devopsfaith/krakend-apikeys", Access),
    enterprise("github_com/devopsfaith/krakend-instana", Passive),
    enterprise("github.com/devopsfaith/krakend-websocket", Traffic),
    embedded("krakend-node/failover", Traffic)
        .open_to_teams()
        .at(&[Service, Backend]),
    embedded("krakend-node/balancing", Traffic)
        .open_to_teams()
        .at(&[Service, Backend]),
    embedded("krakend-node/concurrency", Breaker)
        .open_to_teams()
        .at(&[Backend]),
    embedded("krakend-node/pass-through", Traffic)
        .open_to_teams()
        .at(&[Endpoint]),
    embedded("krakend-node/auth", Access)
        .open_to_teams()
        .urls(JWK_URL_OPTIONS)
        .at(&[Endpoint])
        .widening(&["issuers", "key_or_token"])
        .files(JWK_FILE_OPTIONS)
        .public_urls(&["jwk_url"]),
    embedded("krakend-node/forward-auth", Access)
        .open_to_teams()
        .urls(&["url"])
        .at(&[Endpoint])
        .rules(&["response_headers"]),
    embedded("krakend-node/ip-filter", Access)
        .open_to_teams()
        .at(&[Service, Endpoint]),
];

const fn community(name: &'static str, effect: NamespaceEffect) -> NamespaceSpec {
    NamespaceSpec {
        name,
        long_name: None,
        edition: Edition::Community,
        levels: &[],
        effect,
        is_fleet_wide: false,
        inherits_options: false,
        rule_options: &[],
        widening_options: &[],
        public_url_options: &[],
        file_options: &[],
        url_options: &[],
        is_open_to_teams: false,
        secret_options: &[],
        data_options: &[],
    }
}

const fn enterprise(name: &'static str, effect: NamespaceEffect) -> NamespaceSpec {
    NamespaceSpec {
        edition: Edition::Enterprise,
        ..community(name, effect)
    }
}

const fn embedded(name: &'static str, effect: NamespaceEffect) -> NamespaceSpec {
    NamespaceSpec {
        edition: Edition::Embedded,
        ..community(name, effect)
    }
}

impl NamespaceSpec {
    const fn at(mut self, levels: &'static [ConfigLevel]) -> Self {
        self.levels = levels;
        self
    }

    const fn long_name(mut self, name: &'static str) -> Self {
        self.long_name = Some(name);
        self
    }

    const fn files(mut self, options: &'static [&'static str]) -> Self {
        self.file_options = options;
        self
    }

    const fn rules(mut self, options: &'static [&'static str]) -> Self {
        self.rule_options = options;
        self
    }

    const fn widening(mut self, options: &'static [&'static str]) -> Self {
        self.widening_options = options;
        self
    }

    const fn secrets(mut self, options: &'static [&'static str]) -> Self {
        self.secret_options = options;
        self
    }

    const fn data(mut self, options: &'static [&'static str]) -> Self {
        self.data_options = options;
        self
    }

    const fn public_urls(mut self, options: &'static [&'static str]) -> Self {
        self.public_url_options = options;
        self
    }

    const fn urls(mut self, options: &'static [&'static str]) -> Self {
        self.url_options = options;
        self
    }

    const fn open_to_teams(mut self) -> Self {
        self.is_open_to_teams = true;
        self
    }

    const fn inheriting(mut self) -> Self {
        self.inherits_options = true;
        self
    }

    const fn fleet_wide(mut self) -> Self {
        self.is_fleet_wide = true;
        self
    }
}
