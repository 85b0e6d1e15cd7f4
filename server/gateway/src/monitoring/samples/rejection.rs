//! The reasons for which the gateway responds with an error although no call to a backend has failed.

use http::Response;
use serde::{Deserialize, Serialize};

/// Why the gateway itself rejected a request. It contains nothing from the request.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "`title` describes each variant")]
pub enum RejectionReason {
    TokenMissing,
    TokenMalformed,
    TokenAlgorithm,
    TokenKey,
    TokenSignature,
    TokenIssuer,
    TokenAudience,
    TokenNotYetValid,
    TokenExpired,
    TokenRevoked,
    TokenClaims,
    KeyServer,
    TokenServer,
    ApiKey,
    ApiKeyRole,
    Password,
    IpFilter,
    AuthRefused,
    AuthServer,
    ClientRateLimit,
    RateLimit,
    Bot,
    Host,
    BodyTooLarge,
    ExtraConfig,
    MaxConnections,
    ProxyProtocol,
    Overloaded,
    NoConfiguration,
    Restarting,
    Aborted,
    Krakend,
    #[default]
    #[serde(other)]
    Other,
}

impl RejectionReason {
    /// One short line for people.
    pub fn title(self) -> &'static str {
        match self {
            Self::TokenMissing => "no token",
            Self::TokenMalformed => "malformed token",
            Self::TokenAlgorithm => "the token has another algorithm than `alg`",
            Self::TokenKey => "the token's key is unknown, or the keys could not be fetched",
            Self::TokenSignature => "the token's signature is wrong",
            Self::TokenIssuer => "the token has the wrong issuer",
            Self::TokenAudience => "the token has the wrong audience",
            Self::TokenNotYetValid => "the token is not valid yet",
            Self::TokenExpired => "the token has expired",
            Self::TokenRevoked => "the token is revoked",
            Self::TokenClaims => "the token lacks a required role, scope or claim",
            Self::KeyServer => "it ended while waiting for the key server (`jwk_url`)",
            Self::TokenServer => "it ended while waiting for the token server (`token_url`)",
            Self::ApiKey => "the API key is missing, unknown, expired or revoked",
            Self::ApiKeyRole => "the API key lacks a required role",
            Self::Password => "the user name or password is missing or wrong",
            Self::IpFilter => "the IP filter rejects the client's address",
            Self::AuthRefused => "the authentication service refused it",
            Self::AuthServer => "the authentication service failed, or did not respond",
            Self::ClientRateLimit => "the client is over its rate limit, or lacks the limit's key",
            Self::RateLimit => "the rate limit for all clients (`max_rate`) is exhausted",
            Self::Bot => "the bot detector matched",
            Self::Host => "the host is not in `allowed_hosts`, or is invalid",
            Self::BodyTooLarge => "the request's body is too large",
            Self::ExtraConfig => "a script or check in `extra_config` rejected it or failed",
            Self::MaxConnections => "the node has reached `max_connections`",
            Self::ProxyProtocol => "no PROXY protocol header from an address that must send one",
            Self::Overloaded => "the gateway is at its limit for memory, scripts or passwords",
            Self::NoConfiguration => "the node has no version that it can serve",
            Self::Restarting => "KrakenD is starting, or does not run",
            Self::Aborted => "KrakenD closed the connection without a response",
            Self::Krakend => {
                "KrakenD called no backend: see its token checks, rate limits and scripts"
            }
            Self::Other => "another reason",
        }
    }

    /// The name in the API.
    pub fn name(self) -> String {
        serde_json::json!(self)
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Whether the reason explains a backend call's timeout too, because the call never left the gateway.
    pub(super) fn precedes_failed_call(self) -> bool {
        self == Self::TokenServer
    }

    /// Marks the response as the gateway's own, for the request's sample.
    pub(crate) fn mark<B>(self, mut response: Response<B>) -> Response<B> {
        response.extensions_mut().insert(self);
        response
    }
}

/// The requests that the gateway rejected in the same way.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(default)]
pub struct Rejection {
    /// The status in the statistics.
    pub status: u16,
    /// Why the requests were rejected.
    pub reason: RejectionReason,
}
