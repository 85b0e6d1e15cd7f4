//! The names of all namespaces that KrakenD's editions read in `extra_config`.

/// Short names, each with the long name that KrakenD 2 also accepts. The long names mix `github.com` and `github_com`.
pub static ALIASES: [(&str, &str); 34] = [
    (
        "plugin/http-server",
        "github_com/devopsfaith/krakend/transport/http/server/handler",
    ),
    (
        "plugin/http-client",
        "github.com/devopsfaith/krakend/transport/http/client/executor",
    ),
    (
        "plugin/req-resp-modifier",
        "github.com/devopsfaith/krakend/proxy/plugin",
    ),
    ("proxy", "github.com/devopsfaith/krakend/proxy"),
    ("router", "github_com/luraproject/lura/router/gin"),
    ("qos/http-cache", "github.com/devopsfaith/krakend-httpcache"),
    (
        "qos/circuit-breaker",
        "github.com/devopsfaith/krakend-circuitbreaker/gobreaker",
    ),
    (
        "auth/client-credentials",
        "github.com/devopsfaith/krakend-oauth2-clientcredentials",
    ),
    (
        "auth/validator",
        "github.com/devopsfaith/krakend-jose/validator",
    ),
    ("auth/signer", "github.com/devopsfaith/krakend-jose/signer"),
    ("auth/revoker", "github_com/devopsfaith/bloomfilter"),
    (
        "security/bot-detector",
        "github_com/devopsfaith/krakend-botdetector",
    ),
    ("security/http", "github_com/devopsfaith/krakend-httpsecure"),
    ("security/cors", "github_com/devopsfaith/krakend-cors"),
    ("validation/cel", "github.com/devopsfaith/krakend-cel"),
    (
        "validation/json-schema",
        "github.com/devopsfaith/krakend-jsonschema",
    ),
    ("async/amqp", "github.com/devopsfaith/krakend-amqp/agent"),
    (
        "backend/amqp/consumer",
        "github.com/devopsfaith/krakend-amqp/consume",
    ),
    (
        "backend/amqp/producer",
        "github.com/devopsfaith/krakend-amqp/produce",
    ),
    ("backend/lambda", "github.com/devopsfaith/krakend-lambda"),
    (
        "backend/pubsub/publisher",
        "github.com/devopsfaith/krakend-pubsub/publisher",
    ),
    (
        "backend/pubsub/subscriber",
        "github.com/devopsfaith/krakend-pubsub/subscriber",
    ),
    (
        "backend/graphql",
        "github.com/devopsfaith/krakend/transport/http/client/graphql",
    ),
    ("backend/http", "github.com/devopsfaith/krakend/http"),
    ("telemetry/gelf", "github_com/devopsfaith/krakend-gelf"),
    (
        "telemetry/logging",
        "github_com/devopsfaith/krakend-gologging",
    ),
    (
        "telemetry/logstash",
        "github_com/devopsfaith/krakend-logstash",
    ),
    (
        "telemetry/metrics",
        "github_com/devopsfaith/krakend-metrics",
    ),
    ("telemetry/influx", "github_com/letgoapp/krakend-influx"),
    (
        "telemetry/opencensus",
        "github_com/devopsfaith/krakend-opencensus",
    ),
    (
        "modifier/lua-endpoint",
        "github.com/devopsfaith/krakend-lua/router",
    ),
    (
        "modifier/lua-proxy",
        "github.com/devopsfaith/krakend-lua/proxy",
    ),
    (
        "modifier/lua-backend",
        "github.com/devopsfaith/krakend-lua/proxy/backend",
    ),
    ("modifier/martian", "github.com/devopsfaith/krakend-martian"),
];

/// The community edition's namespaces that have no long name, plus two documentation namespaces that every edition accepts.
pub static WITHOUT_ALIAS: [&str; 9] = [
    "backend/http/client",
    "qos/ratelimit/router",
    "qos/ratelimit/proxy",
    "telemetry/opentelemetry",
    "async/kafka",
    "backend/pubsub/publisher/kafka",
    "backend/pubsub/subscriber/kafka",
    "documentation/openapi",
    "documentation/postman",
];

/// The Enterprise edition's namespaces, as listed in KrakenD's published schema.
pub static ENTERPRISE: [&str; 45] = [
    "ai/llm",
    "ai/mcp",
    "auth/api-keys",
    "auth/aws-sigv4",
    "auth/basic",
    "auth/gcp",
    "auth/ntlm",
    "backend/conditional",
    "backend/grpc",
    "backend/soap",
    "backend/static-filesystem",
    "generator/openapi",
    "governance/processors",
    "governance/quota",
    "grpc",
    "modifier/body-generator",
    "modifier/jmespath",
    "modifier/request-body-extractor",
    "modifier/request-body-extractor/early",
    "modifier/request-body-generator",
    "modifier/response-body",
    "modifier/response-body-generator",
    "modifier/response-headers",
    "plugin/middleware",
    "qos/circuit-breaker/http",
    "qos/ratelimit/router/redis",
    "qos/ratelimit/service",
    "qos/ratelimit/service/redis",
    "qos/ratelimit/tiered",
    "redis",
    "security/policies",
    "server/static-filesystem",
    "server/virtualhost",
    "telemetry/ganalytics",
    "telemetry/instana",
    "telemetry/moesif",
    "telemetry/newrelic",
    "telemetry/opentelemetry-security",
    "validation/response-json-schema",
    "websocket",
    "workflow",
    "github_com/devopsfaith/krakend-swagger",
    "github_com/devopsfaith/krakend-apikeys",
    "github_com/devopsfaith/krakend-instana",
    "github.com/devopsfaith/krakend-websocket",
];

/// The protections of KrakenD Enterprise that the embedded gateway enforces with its fleet.
pub const FLEET_PROTECTIONS: [&str; 4] = [
    "auth/api-keys",
    "qos/ratelimit/router/redis",
    "qos/ratelimit/service/redis",
    "qos/ratelimit/tiered",
];

/// Prefixes of the namespaces that decide which requests get through, or how many.
const PROTECTING_PREFIXES: [&str; 7] = [
    "auth/",
    "security/",
    "qos/",
    "validation/",
    "governance/",
    "plugin/",
    "modifier/lua",
];

/// The short name for a long one. Any other name is returned unchanged.
pub fn short_namespace(name: &str) -> &str {
    let alias = ALIASES.iter().find(|(_, long)| *long == name);
    alias.map_or(name, |(short, _)| *short)
}

/// Whether the namespace with this short name can reject requests.
pub fn is_protecting(short: &str) -> bool {
    PROTECTING_PREFIXES
        .iter()
        .any(|prefix| short.starts_with(prefix))
}
