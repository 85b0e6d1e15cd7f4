//! The options that forms offer for API keys, passwords, addresses and authentication services.

use super::feature_schemas::{TOKEN_CHECK, option};
use super::schema::ConfigValueType::{Duration, Flag, Number, Objects, Text, TextMap, Texts};
use super::schema::SectionSchema;

pub static API_KEYS: SectionSchema = SectionSchema {
    name: "an endpoint's API keys",
    keys: &[
        option("roles", Texts).field(
            "Roles",
            "The key must have one of these. Empty accepts every key.",
            "gold, partner",
        ),
        option("strategy", Text)
            .one_of(&["header", "query_string"])
            .field(
                "Where clients send the key",
                "In a header if empty.",
                "header",
            ),
        option("identifier", Text).field(
            "Header or parameter",
            "Authorization, or key in a query, if empty.",
            "X-Api-Key",
        ),
        option("client_max_rate", Number).field(
            "Requests of one key",
            "For each second and node. Further requests get 429.",
            "10",
        ),
    ],
};

pub static AUTH_ALTERNATIVES: SectionSchema = SectionSchema {
    name: "alternatives to a token check",
    keys: &[
        option("key_or_token", Flag).field(
            "A key or a token is enough",
            "Otherwise an endpoint with both checks needs both.",
            "true",
        ),
        option("audiences", Texts).field(
            "Audiences",
            "The token's aud claim must contain one of these.",
            "web, mobile",
        ),
        option("issuers", Objects(&TOKEN_CHECK)),
    ],
};

pub static FORWARD_AUTH: SectionSchema = SectionSchema {
    name: "forward authentication",
    keys: &[
        option("url", Text).field(
            "Service URL",
            "Its 2xx admits a request. The client gets its 3xx or 4xx.",
            "http://oauth2-proxy:4180/oauth2/auth",
        ),
        option("request_headers", Texts).field(
            "Headers for the service",
            "Authorization and Cookie if empty.",
            "Authorization, Cookie",
        ),
        option("response_headers", Texts).field(
            "Headers for the backend",
            "Copied from the service's response. Clients cannot set them.",
            "X-Auth-Request-User",
        ),
        option("timeout", Duration).field(
            "Timeout",
            "After it the request gets 503. Two seconds if empty.",
            "2s",
        ),
        option("cache_ttl", Duration).field(
            "Cache time",
            "How long an admission holds for equal requests. Empty for no cache.",
            "30s",
        ),
        option("pass_cookies", Flag).field(
            "Pass the service's cookies on",
            "Needed if the service renews sessions.",
            "true",
        ),
        option("method", Text).one_of(&["GET", "HEAD", "POST"]),
        option("omit_headers", Texts),
    ],
};

pub static BASIC_AUTH: SectionSchema = SectionSchema {
    name: "basic authentication",
    keys: &[
        option("htpasswd_path", Text).field(
            "Password file",
            "A file on the nodes, with bcrypt hashes. Empty takes the service's users.",
            "/etc/krakend/htpasswd",
        ),
        option("users", TextMap),
    ],
};

pub static IP_FILTER: SectionSchema = SectionSchema {
    name: "an IP filter",
    keys: &[
        option("CIDR", Texts).field(
            "Networks",
            "Addresses, or networks in CIDR notation.",
            "10.0.0.0/8, 192.0.2.7",
        ),
        option("allow", Flag).field(
            "Admit only these",
            "Otherwise these are rejected, and all others admitted.",
            "true",
        ),
        option("trusted_proxies", Texts).field(
            "Trusted proxies",
            "Only they can name the client in a header. The router's if empty.",
            "10.1.0.0/16",
        ),
        option("client_ip_headers", Texts),
    ],
};
