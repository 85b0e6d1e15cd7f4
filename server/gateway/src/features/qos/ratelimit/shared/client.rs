//! Identifies a request's client for a limit, so that the client can neither change its identity nor take another's.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use http::HeaderName;
use http::header::{AUTHORIZATION, COOKIE};
use krakend_redact::{is_secret_name, may_name_secret};
use sha2::{Digest as _, Sha256};

use crate::access::ApiKey;
use crate::base::clock::wall_clock_ms;
use crate::config::ClientIpRules;
use crate::exchange::ClientRequest;
use crate::features::BuildContext;
use crate::features::auth::api_keys::{KnownKeys, key_in_header};
use crate::features::auth::keys::decode;
use crate::features::qos::ratelimit::bucket::RateLimitOptionReader;

const MAX_LABEL_CHARS: usize = 100;
const LENIENT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
/// Parts of names that identify a login, beside those that name a secret anywhere.
const LOGIN_NAMES: [&str; 6] = ["access", "session", "-sid", "jwt", "pwd", "ticket"];
/// The starts of a token, a managed API key and an authentication scheme.
const CREDENTIAL_PREFIXES: [&str; 4] = ["eyJ", "kcmk_", "Bearer ", "Basic "];

/// The options `strategy` and `key`.
pub(super) enum ClientStrategy {
    /// The header in which a trusted proxy names the client, if it is not the router's.
    Address(Option<HeaderName>),
    Header(HeaderName),
    Param(String),
    ApiKey,
}

/// A strategy, resolved against the rest of the configuration.
pub(super) enum ClientIdentifier {
    /// No proxy is trusted.
    Peer,
    Forwarded(ClientIpRules),
    Header {
        name: HeaderName,
        is_secret: bool,
    },
    /// The key or token in this header, however it is spelled. `keys` is set if the header may have an API key.
    Credential {
        name: HeaderName,
        keys: Option<KnownKeys>,
        may_have_token: bool,
    },
    Param {
        name: String,
        is_secret: bool,
    },
}

pub(super) enum ClientId<'r> {
    /// An IPv6 address stands for its /64 network, because one client usually has a whole one.
    Address(IpAddr),
    Text(&'r [u8]),
    Secret(Cow<'r, [u8]>),
    ApiKey(Arc<ApiKey>),
}

impl ClientStrategy {
    pub fn parse(reader: &mut RateLimitOptionReader<'_>) -> Option<Self> {
        let (strategy, key) = (reader.text("strategy").to_lowercase(), reader.text("key"));
        let (pointer, message) = match (strategy.as_str(), key.parse::<HeaderName>()) {
            ("ip" | "", _) if key.is_empty() => return Some(Self::Address(None)),
            ("ip", Ok(name)) => return Some(Self::Address(Some(name))),
            ("header", Ok(name)) => return Some(Self::Header(name)),
            ("param", _) if !key.is_empty() => return Some(Self::Param(key)),
            ("ip" | "header", _) => ("/key", "key must name the header that identifies clients"),
            ("param", _) => (
                "/key",
                "key must name the parameter that identifies clients",
            ),
            _ => ("/strategy", r#"strategy must be "ip", "header" or "param""#),
        };
        reader.diagnostics.error(pointer, message);
        None
    }

    pub fn resolve(self, context: &BuildContext<'_>) -> ClientIdentifier {
        let (rules, auth) = (&context.service.router.client_ip, context.auth);
        match self {
            Self::Address(_) if !rules.has_trusted_proxies() => ClientIdentifier::Peer,
            Self::Address(header) => ClientIdentifier::Forwarded(rules.for_limit(header)),
            Self::Header(name) if auth.is_forgeable(&name, context.endpoint) => {
                Self::Address(None).resolve(context)
            }
            Self::Header(name) => {
                let may_have_key = auth.key_headers.contains(&name);
                let may_have_token = name == AUTHORIZATION || auth.token_headers.contains(&name);
                if may_have_key || may_have_token {
                    let keys = may_have_key.then(|| KnownKeys::new(context));
                    return ClientIdentifier::Credential {
                        name,
                        keys,
                        may_have_token,
                    };
                }
                let is_secret = name == COOKIE || names_credential(name.as_str());
                ClientIdentifier::Header { name, is_secret }
            }
            Self::Param(name) => ClientIdentifier::Param {
                is_secret: names_credential(&name),
                name,
            },
            Self::ApiKey => ClientIdentifier::Credential {
                name: AUTHORIZATION,
                keys: None,
                may_have_token: true,
            },
        }
    }
}

impl ClientIdentifier {
    /// Counts a rejected request for its API key, unless the endpoint's key check is going to.
    pub fn count_rejection(&self, request: &ClientRequest) {
        if let Self::Credential {
            keys: Some(keys), ..
        } = self
            && request.credentials.api_key.is_none()
            && let Some(ClientId::ApiKey(key)) = self.identify(request)
        {
            keys.count_early_rejection(&key);
        }
    }

    /// Returns `None` if the request lacks the header or parameter.
    pub fn identify<'r>(&self, request: &'r ClientRequest) -> Option<ClientId<'r>> {
        let headers = &request.parts.headers;
        let header =
            |name: &HeaderName| Some(headers.get(name)?.as_bytes()).filter(|it| !it.is_empty());
        Some(match self {
            Self::Peer => ClientId::address(request.peer.ip()),
            Self::Forwarded(rules) => ClientId::address(rules.resolve(headers, request.peer)),
            Self::Header { name, is_secret } => ClientId::text(header(name)?, *is_secret),
            Self::Credential {
                name,
                keys,
                may_have_token,
            } => {
                let credentials = &request.credentials;
                let find_key = || {
                    let key = keys.as_ref()?.find(&key_in_header(header(name)?)?)?.key;
                    // A key that has ended must not use up the limit of its successor.
                    (wall_clock_ms() < key.end_ms()).then_some(key)
                };
                let claims = credentials.claims().filter(|_| *may_have_token);
                match (credentials.api_key.clone().or_else(find_key), claims) {
                    (Some(key), _) => ClientId::ApiKey(key),
                    (None, Some(claims)) => {
                        ClientId::Secret(serde_json::to_vec(claims).ok()?.into())
                    }
                    (None, None) => ClientId::Secret(canonical_credential(header(name)?)),
                }
            }
            Self::Param { name, is_secret } => {
                let found = request
                    .params
                    .iter()
                    .find(|it| it.0 == *name && !it.1.is_empty());
                ClientId::text(found?.1.as_bytes(), *is_secret)
            }
        })
    }
}

fn names_credential(name: &str) -> bool {
    let lowercase = name.to_ascii_lowercase();
    may_name_secret(name)
        || is_secret_name(name)
        || LOGIN_NAMES.iter().any(|it| lowercase.contains(it))
}

/// Drops the scheme and the blanks after it, and decodes Basic credentials and a token's signature, which have several spellings
/// in Base64.
fn canonical_credential(value: &[u8]) -> Cow<'_, [u8]> {
    let scheme_bytes = value
        .iter()
        .take_while(|it| it.is_ascii_alphanumeric())
        .count();
    let (scheme, text) = match value.split_at(scheme_bytes) {
        (scheme, rest @ [b' ' | b'\t', ..]) => (scheme, rest.trim_ascii()),
        _ => (&[][..], value),
    };
    if scheme.eq_ignore_ascii_case(b"basic") {
        let letters = text
            .iter()
            .filter(|it| it.is_ascii_alphanumeric() || b"+/".contains(it));
        let decoded = LENIENT_BASE64.decode(letters.copied().collect::<Vec<_>>());
        return decoded.map_or(text.into(), Cow::Owned);
    }
    let token = str::from_utf8(text)
        .ok()
        .filter(|it| it.matches('.').count() == 2);
    let decoded = token
        .and_then(|it| it.rsplit_once('.'))
        .and_then(|(signed, signature)| Some([signed.as_bytes(), &decode(signature)?].concat()));
    decoded.map_or(text.into(), Cow::Owned)
}

impl<'r> ClientId<'r> {
    fn text(value: &'r [u8], is_secret: bool) -> Self {
        let begins_with = |prefix: &&str| {
            let start = value.get(..prefix.len());
            // A scheme has no case, but a token's first letters could begin a name in another one.
            start.is_some_and(|it| {
                it == prefix.as_bytes()
                    || (prefix.ends_with(' ') && it.eq_ignore_ascii_case(prefix.as_bytes()))
            })
        };
        if is_secret || CREDENTIAL_PREFIXES.iter().any(begins_with) {
            Self::Secret(canonical_credential(value))
        } else {
            Self::Text(value)
        }
    }

    fn address(address: IpAddr) -> Self {
        Self::Address(match address.to_canonical() {
            IpAddr::V6(it) => Ipv6Addr::from_bits(it.to_bits() >> 64 << 64).into(),
            address => address,
        })
    }

    /// Each kind has its own first byte, so that a header's text cannot name the bucket of a key or an address.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Address(IpAddr::V4(it)) => [&b"a"[..], &it.octets()].concat(),
            Self::Address(IpAddr::V6(it)) => [&b"a"[..], &it.octets()].concat(),
            Self::Text(text) => [b"t", *text].concat(),
            Self::Secret(text) => [b"t", &**text].concat(),
            Self::ApiKey(key) => [b"k", key.name.as_bytes()].concat(),
        }
    }

    /// Names the client for operators. A credential is named by the start of its SHA-256.
    pub fn label(&self) -> String {
        match self {
            Self::Address(IpAddr::V6(network)) => format!("{network}/64"),
            Self::Address(address) => address.to_string(),
            Self::Text(text) => {
                let text = String::from_utf8_lossy(text);
                text.chars()
                    .filter(|it| !it.is_control())
                    .take(MAX_LABEL_CHARS)
                    .collect()
            }
            Self::Secret(text) => {
                let digest = Sha256::digest(text);
                format!(
                    "sha256:{:08x}",
                    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
                )
            }
            Self::ApiKey(key) => format!("API key {}", key.name),
        }
    }
}
