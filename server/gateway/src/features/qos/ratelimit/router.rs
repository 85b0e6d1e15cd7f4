//! `qos/ratelimit/router`: limits the rate of requests to an endpoint, both overall and per client.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{HeaderName, Response, StatusCode};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use serde_json::Value;

use super::bucket::{BucketRate, RateLimitOptionReader, TokenBucket, limit_response};
use super::proxy::capacity_or_default;
use crate::config::client_ip::{AddressHeader, ClientIpRules};
use crate::config::feature_schemas::ENDPOINT_RATE_LIMIT;
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::{BuildContext, Diagnostics, LayerBuildError, OptionNames};
use crate::protocol::header_values;

/// Maximum number of clients that one limit tracks. Beyond that, clients that were seen only once are evicted first.
const MAX_CLIENTS: usize = 200_000;
/// KrakenD drops the bucket of a client that has been idle for this long.
const CLIENT_IDLE_TIMEOUT: Duration = Duration::from_secs(600);

const RESTRICTING_OPTIONS: [&str; 7] = [
    "capacity",
    "client_capacity",
    "client_max_rate",
    "every",
    "key",
    "max_rate",
    "strategy",
];

/// The configured overall and per-client limits.
#[derive(Debug, Default, PartialEq)]
pub(super) struct RateLimits {
    global: Option<BucketRate>,
    per_client: Option<(BucketRate, ClientKeyStrategy, Duration)>,
}

/// The capacity of a client's bucket if `client_capacity` is not set.
#[derive(Clone, Copy)]
pub(super) enum DefaultClientCapacity {
    /// The client's rate for one second, and at least 1.
    Documented,
    /// Like `Documented`, but 1 if `max_rate` is below one per second, because KrakenD checks the wrong one of the two rates.
    AsInKrakendCe,
}

/// The part of a request that identifies its client.
#[derive(Clone, Debug, PartialEq)]
enum ClientKeyStrategy {
    /// The client's IP address: the first one in this header, or else the connection's.
    Ip(Option<HeaderName>),
    /// The address that a trusted proxy has put into a header, or else the connection's.
    ForwardedIp(AddressHeader),
    Header(HeaderName),
    Param(String),
}

struct RateLimitLayer {
    buckets: Arc<RateLimitBuckets>,
    next: NextResponder,
}

struct RateLimitBuckets {
    global: Option<(BucketRate, Mutex<TokenBucket>)>,
    per_client: Option<PerClientLimiter>,
}

struct PerClientLimiter {
    key: ClientKeyStrategy,
    rate: BucketRate,
    idle_timeout: Duration,
    /// Indexed by a hash with a secret seed, so that keys of any length take the same memory and a client cannot craft a
    /// collision with another client.
    buckets: Cache<u64, Arc<Mutex<ClientBucket>>>,
    hasher: RandomState,
}

struct ClientBucket {
    bucket: TokenBucket,
    last_seen: Instant,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse_options(options, diagnostics);
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let limits = parse_options(options, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    Ok(limits.wrap(next, context))
}

/// The header from which a limit with these options takes the client's address.
pub fn address_header(options: &Value, rules: &ClientIpRules) -> Option<AddressHeader> {
    parse_options(options, &mut Diagnostics::default()).address_header(rules)
}

fn parse_options(options: &Value, diagnostics: &mut Diagnostics) -> RateLimits {
    RateLimits::parse(options, diagnostics, DefaultClientCapacity::AsInKrakendCe)
}

impl RateLimits {
    pub(super) fn parse(
        options: &Value,
        diagnostics: &mut Diagnostics,
        default: DefaultClientCapacity,
    ) -> Self {
        let names = OptionNames {
            known: &Vec::from_iter(ENDPOINT_RATE_LIMIT.names()),
            restricting: &RESTRICTING_OPTIONS,
        };
        diagnostics.unknown_options(options, &names);
        let mut options = RateLimitOptionReader::new(options, diagnostics);
        let period = options.period().max(Duration::from_secs(1));
        let global = options.number("max_rate") / period.as_secs_f64();
        let per_client = options.number("client_max_rate") / period.as_secs_f64();
        let capacity = options.number("capacity") as u64;
        let client_capacity = options.number("client_capacity") as u64;
        if global <= 0.0 && per_client <= 0.0 {
            options.warn_no_limit("max_rate or client_max_rate");
        }
        let has_client_capacity = client_capacity > 0;
        let client_capacity = match (client_capacity, default) {
            (0, DefaultClientCapacity::AsInKrakendCe) if global < 1.0 => 1,
            (configured, _) => capacity_or_default(configured, per_client),
        };
        if per_client >= 2.0 && !has_client_capacity && client_capacity == 1 {
            let message = "without a max_rate, KrakenD uses a client_capacity of 1 and refuses a client's simultaneous requests; set client_capacity";
            options.diagnostics.warn("/client_max_rate", message);
        }
        let key = (per_client > 0.0)
            .then(|| parse_key_strategy(&mut options))
            .flatten();
        RateLimits {
            global: BucketRate::new(global, capacity_or_default(capacity, global)),
            per_client: BucketRate::new(per_client, client_capacity)
                .zip(key)
                .map(|(rate, key)| (rate, key, CLIENT_IDLE_TIMEOUT.max(period.mul_f64(1.25)))),
        }
    }

    fn address_header(&self, rules: &ClientIpRules) -> Option<AddressHeader> {
        let (_, ClientKeyStrategy::Ip(Some(name)), _) = self.per_client.as_ref()? else {
            return None;
        };
        AddressHeader::new(name, rules)
    }

    pub(super) fn is_by_parameter(&self) -> bool {
        matches!(self.per_client, Some((_, ClientKeyStrategy::Param(_), _)))
    }

    /// Wraps `next` in the layer, or returns it unchanged if nothing is limited. The buckets are retained while the route and
    /// limits are unchanged.
    pub(super) fn wrap(mut self, next: NextResponder, context: &BuildContext<'_>) -> NextResponder {
        if self == Self::default() {
            return next;
        }
        if let Some(header) = self.address_header(&context.service.router.client_ip)
            && let Some((_, key, _)) = &mut self.per_client
        {
            *key = ClientKeyStrategy::ForwardedIp(header);
        }
        let settings = format!("{:?} {self:?}", context.route());
        let buckets = context
            .states
            .reuse_or_create(settings, || self.full_buckets());
        Arc::new(RateLimitLayer { buckets, next })
    }

    fn full_buckets(self) -> RateLimitBuckets {
        let now = Instant::now();
        let per_client = self
            .per_client
            .map(|(rate, key, idle_timeout)| PerClientLimiter {
                key,
                rate,
                idle_timeout,
                buckets: Cache::new(MAX_CLIENTS),
                hasher: RandomState::new(),
            });
        let global = self
            .global
            .map(|rate| (rate, Mutex::new(rate.full_bucket(now))));
        RateLimitBuckets { global, per_client }
    }
}

fn parse_key_strategy(options: &mut RateLimitOptionReader<'_>) -> Option<ClientKeyStrategy> {
    let (strategy, key) = (options.text("strategy"), options.text("key"));
    let header = || HeaderName::from_bytes(key.as_bytes());
    let identifier = match strategy.to_lowercase().as_str() {
        "ip" if key.is_empty() => return Some(ClientKeyStrategy::Ip(None)),
        "ip" => {
            if header().is_err() {
                options.diagnostics.ignored(
                    "/key",
                    format!("{key:?} is not a valid header name, so KrakenD ignores it"),
                );
            }
            return Some(ClientKeyStrategy::Ip(header().ok()));
        }
        "header" => match header() {
            Ok(header) => return Some(ClientKeyStrategy::Header(header)),
            Err(_) => "header",
        },
        "param" if key.is_empty() => "parameter",
        "param" => return Some(ClientKeyStrategy::Param(key)),
        _ => {
            let message =
                "strategy must be \"ip\", \"header\" or \"param\"; otherwise no client is limited";
            options.diagnostics.suspicious("/strategy", message);
            options.diagnostics.mark_last_as_unprotected();
            return None;
        }
    };
    let message = format!(
        "key must name the {identifier} that identifies clients; otherwise every request is refused"
    );
    options.diagnostics.ignored("/key", message);
    options.diagnostics.mark_last_as_failing();
    // No request has a parameter with an empty name, so this rejects every request.
    Some(ClientKeyStrategy::Param(String::new()))
}

impl RateLimitBuckets {
    /// Takes the request's tokens, and returns the error status if a limit is exceeded.
    fn rejection_status(&self, request: &ClientRequest, now: Instant) -> Option<StatusCode> {
        if let Some(clients) = &self.per_client
            && !clients.try_admit(request, now)
        {
            return Some(StatusCode::TOO_MANY_REQUESTS);
        }
        let (rate, bucket) = self.global.as_ref()?;
        let mut bucket = bucket.lock();
        (!bucket.try_take(rate, now)).then_some(StatusCode::SERVICE_UNAVAILABLE)
    }
}

impl Responder for RateLimitLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let Some(status) = self.buckets.rejection_status(&request, Instant::now()) else {
            return self.next.respond(request);
        };
        ready(limit_response(status)).boxed()
    }
}

impl PerClientLimiter {
    fn try_admit(&self, request: &ClientRequest, now: Instant) -> bool {
        // A request whose client cannot be identified is rejected.
        let Some(client) = self.key.client_hash(request, &self.hasher) else {
            return false;
        };
        let new = || {
            let (bucket, last_seen) = (self.rate.full_bucket(now), now);
            Ok::<_, std::convert::Infallible>(Arc::new(Mutex::new(ClientBucket {
                bucket,
                last_seen,
            })))
        };
        let Ok(client) = self.buckets.get_or_insert_with(&client, new);
        let mut client = client.lock();
        if now.saturating_duration_since(client.last_seen) > self.idle_timeout {
            client.bucket = self.rate.full_bucket(now);
        }
        client.last_seen = now;
        client.bucket.try_take(&self.rate, now)
    }
}

impl ClientKeyStrategy {
    fn client_hash(&self, request: &ClientRequest, hasher: &RandomState) -> Option<u64> {
        let header = |name: &HeaderName| request.parts.headers.get(name);
        match self {
            ClientKeyStrategy::Ip(None) => Some(hasher.hash_one(request.client_ip)),
            ClientKeyStrategy::Ip(Some(name)) => {
                let listed = header_values::first_text(&request.parts.headers, name);
                let first = listed.split([',', ':']).next();
                let address = first.and_then(|text| text.trim().parse().ok());
                Some(hasher.hash_one(address.unwrap_or(request.client_ip)))
            }
            ClientKeyStrategy::ForwardedIp(header) => {
                let address = header.resolve(&request.parts.headers, request.peer);
                Some(hasher.hash_one(address.unwrap_or(request.client_ip)))
            }
            ClientKeyStrategy::Header(name) => hash_if_not_empty(header(name)?.as_bytes(), hasher),
            ClientKeyStrategy::Param(name) => {
                let (_, value) = request.params.iter().find(|(param, _)| param == name)?;
                hash_if_not_empty(value.as_bytes(), hasher)
            }
        }
    }
}

fn hash_if_not_empty(
    key: &(impl Hash + ?Sized + AsRef<[u8]>),
    hasher: &RandomState,
) -> Option<u64> {
    (!key.as_ref().is_empty()).then(|| hasher.hash_one(key))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn limits_are_read_as_krakend_reads_them() {
        let second = Duration::from_secs(1);
        let ip = |rate, capacity| {
            let rate = BucketRate::new(rate, capacity).expect("a limit");
            Some((rate, ClientKeyStrategy::Ip(None), CLIENT_IDLE_TIMEOUT))
        };
        for (options, global, per_client) in [
            (json!({"max_rate": 50}), BucketRate::new(50.0, 50), None),
            (json!({"max_rate": 0.5}), BucketRate::new(0.5, 1), None),
            (
                json!({"max_rate": 30, "every": "1m"}),
                BucketRate::new(0.5, 1),
                None,
            ),
            (
                json!({"max_rate": 5, "every": "10ms", "capacity": 9}),
                BucketRate::new(5.0, 9),
                None,
            ),
            // Without a max_rate a client has one token, whatever its rate is.
            (
                json!({"client_max_rate": 5, "strategy": "ip"}),
                None,
                ip(5.0, 1),
            ),
            (
                json!({"max_rate": 9, "client_max_rate": 5, "strategy": "IP"}),
                BucketRate::new(9.0, 9),
                ip(5.0, 5),
            ),
            (
                json!({"client_max_rate": 2, "client_capacity": 7, "strategy": "ip"}),
                None,
                ip(2.0, 7),
            ),
        ] {
            let mut diagnostics = Diagnostics::default();
            let limits = parse_options(&options, &mut diagnostics);
            assert_eq!(limits, RateLimits { global, per_client }, "{options}");
            assert!(
                diagnostics.ensure_no_errors().is_ok(),
                "{options}: {diagnostics:?}"
            );
        }
        let hourly = json!({"client_max_rate": 1, "strategy": "ip", "every": "1h"});
        let limits = parse_options(&hourly, &mut Diagnostics::default());
        let (_, _, idle_timeout) = limits.per_client.expect("a limit");
        assert!(idle_timeout > 3600 * second, "{idle_timeout:?}");
    }

    #[test]
    fn the_documented_capacity_of_a_client_needs_no_max_rate() {
        let options = json!({"client_max_rate": 5, "strategy": "ip"});
        let limits = RateLimits::parse(
            &options,
            &mut Diagnostics::default(),
            DefaultClientCapacity::Documented,
        );
        assert_eq!(
            limits.per_client.map(|(rate, ..)| rate),
            BucketRate::new(5.0, 5)
        );
    }

    #[test]
    fn options_that_weaken_a_limit_are_dropped_protections() {
        for options in [
            json!([]),
            json!({"max_rate": "50"}),
            json!({"max_rat": 50}),
            json!({"max_rate": 50, "capacity": -1}),
            json!({"max_rate": 50, "every": "minute"}),
            json!({"max_rate": 50, "every": 60}),
            json!({"client_max_rate": 5}),
            json!({"client_max_rate": 5, "strategy": "user"}),
        ] {
            let mut diagnostics = Diagnostics::default();
            parse_options(&options, &mut diagnostics);
            assert!(diagnostics.ensure_no_errors().is_ok(), "{options}");
            assert!(
                diagnostics
                    .entries
                    .iter()
                    .any(|diagnostic| diagnostic.drops_protection),
                "{options}"
            );
        }
    }
}
