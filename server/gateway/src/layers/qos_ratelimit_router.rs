//! `qos/ratelimit/router`: how often an endpoint is called, by all clients together and by each.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{HeaderName, Response, StatusCode};
use quick_cache::sync::Cache;
use serde_json::Value;

use super::qos_ratelimit_bucket::{Bucket, LIMITED, Options, Rate};
use super::qos_ratelimit_proxy::capacity_of;
use super::{Failures, Notes, OptionNames, Place};
use crate::engine::{Body, NextResponder, Responder, Visit};
use crate::header_values;

/// Clients that one limit remembers. Beyond that those go first who came only once.
const MAX_CLIENTS: usize = 200_000;
/// KrakenD forgets clients that were quiet for so long.
const FORGET_AFTER: Duration = Duration::from_secs(600);

const NAMES: OptionNames<'_> = OptionNames {
    known: &[
        "capacity",
        "cleanup_period",
        "cleanup_threads",
        "client_capacity",
        "client_max_rate",
        "every",
        "key",
        "max_rate",
        "num_shards",
        "strategy",
    ],
    restricting: &[
        "capacity",
        "client_capacity",
        "client_max_rate",
        "every",
        "key",
        "max_rate",
        "strategy",
    ],
};

/// What the options ask for.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Limits {
    all: Option<Rate>,
    each: Option<(Rate, Key, Duration)>,
}

/// What a client's bucket holds where `client_capacity` is not set.
#[derive(Clone, Copy)]
pub(super) enum ClientCapacity {
    /// The client's rate for one second, and at least 1.
    Documented,
    /// The same, but 1 where `max_rate` is below one a second: KrakenD looks at the wrong one of the two rates.
    AsInKrakendCe,
}

/// What tells clients apart.
#[derive(Clone, Debug, PartialEq)]
enum Key {
    /// The address: the first one in this header, else the connection's.
    Ip(Option<HeaderName>),
    Header(HeaderName),
    Param(String),
}

struct Limit {
    buckets: Arc<Buckets>,
    next: NextResponder,
}

struct Buckets {
    all: Option<(Rate, Mutex<Bucket>)>,
    each: Option<Clients>,
}

struct Clients {
    key: Key,
    rate: Rate,
    forget_after: Duration,
    /// By a hash with a secret: keys of any length take the same room, and nobody can choose to be somebody else.
    known: Cache<u64, Arc<Mutex<Client>>>,
    hasher: RandomState,
}

struct Client {
    bucket: Bucket,
    seen: Instant,
}

pub fn check(options: &Value, notes: &mut Notes) {
    read(options, notes);
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    place: &Place<'_>,
) -> Result<NextResponder, String> {
    let mut notes = Notes::default();
    let limits = read(options, &mut notes);
    notes.refused()?;
    Ok(limits.around(next, place))
}

fn read(options: &Value, notes: &mut Notes) -> Limits {
    Limits::read(options, notes, ClientCapacity::AsInKrakendCe)
}

impl Limits {
    pub(super) fn read(options: &Value, notes: &mut Notes, default: ClientCapacity) -> Self {
        notes.unknown_options(options, &NAMES);
        let mut options = Options::new(options, notes);
        let every = options.every().max(Duration::from_secs(1));
        let all = options.number("max_rate") / every.as_secs_f64();
        let each = options.number("client_max_rate") / every.as_secs_f64();
        let capacity = options.number("capacity") as u64;
        let client_capacity = options.number("client_capacity") as u64;
        if all <= 0.0 && each <= 0.0 {
            options.nothing_limited("max_rate or client_max_rate");
        }
        let has_client_capacity = client_capacity > 0;
        let client_capacity = match (client_capacity, default) {
            (0, ClientCapacity::AsInKrakendCe) if all < 1.0 => 1,
            (written, _) => capacity_of(written, each),
        };
        if each >= 2.0 && !has_client_capacity && client_capacity == 1 {
            let message = "without a max_rate, KrakenD uses a client_capacity of 1 and refuses a client's simultaneous requests; set client_capacity";
            options.notes.warn("/client_max_rate", message);
        }
        let key = (each > 0.0).then(|| read_key(&mut options)).flatten();
        Limits {
            all: Rate::new(all, capacity_of(capacity, all)),
            each: Rate::new(each, client_capacity)
                .zip(key)
                .map(|(rate, key)| (rate, key, FORGET_AFTER.max(every.mul_f64(1.25)))),
        }
    }

    pub(super) fn is_by_parameter(&self) -> bool {
        matches!(self.each, Some((_, Key::Param(_), _)))
    }

    /// The layer, or `next` itself where nothing is limited. Its buckets last for as long as route and limits stay the same.
    pub(super) fn around(self, next: NextResponder, place: &Place<'_>) -> NextResponder {
        if self == Self::default() {
            return next;
        }
        let settings = format!("{:?} {self:?}", place.route());
        let buckets = place.states.take(settings, || self.full_buckets());
        Arc::new(Limit { buckets, next })
    }

    fn full_buckets(self) -> Buckets {
        let now = Instant::now();
        let each = self.each.map(|(rate, key, forget_after)| Clients {
            key,
            rate,
            forget_after,
            known: Cache::new(MAX_CLIENTS),
            hasher: RandomState::new(),
        });
        let all = self.all.map(|rate| (rate, Mutex::new(rate.bucket(now))));
        Buckets { all, each }
    }
}

fn read_key(options: &mut Options<'_>) -> Option<Key> {
    let (strategy, key) = (options.text("strategy"), options.text("key"));
    let header = || HeaderName::from_bytes(key.as_bytes());
    let identifier = match strategy.to_lowercase().as_str() {
        "ip" if key.is_empty() => return Some(Key::Ip(None)),
        "ip" => {
            if header().is_err() {
                options.notes.ignored(
                    "/key",
                    format!("{key:?} is not a valid header name, so KrakenD ignores it"),
                );
            }
            return Some(Key::Ip(header().ok()));
        }
        "header" => match header() {
            Ok(header) => return Some(Key::Header(header)),
            Err(_) => "header",
        },
        "param" if key.is_empty() => "parameter",
        "param" => return Some(Key::Param(key)),
        _ => {
            let message =
                "strategy must be \"ip\", \"header\" or \"param\"; otherwise no client is limited";
            options.notes.doubt("/strategy", message);
            options.notes.mark_last_as_unprotected();
            return None;
        }
    };
    let message = format!(
        "key must name the {identifier} that identifies clients; otherwise every request is refused"
    );
    options.notes.ignored("/key", message);
    // No request has a parameter without a name.
    Some(Key::Param(String::new()))
}

impl Buckets {
    /// The status for who may not pass.
    fn refuses(&self, visit: &Visit, now: Instant) -> Option<StatusCode> {
        if let Some(clients) = &self.each
            && !clients.let_pass(visit, now)
        {
            return Some(StatusCode::TOO_MANY_REQUESTS);
        }
        let (rate, bucket) = self.all.as_ref()?;
        let mut bucket = bucket.lock().unwrap_or_else(PoisonError::into_inner);
        (!bucket.take(rate, now)).then_some(StatusCode::SERVICE_UNAVAILABLE)
    }
}

impl Responder for Limit {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        let Some(status) = self.buckets.refuses(&visit, Instant::now()) else {
            return self.next.respond(visit);
        };
        // KrakenD marks only what its endpoints answer.
        let mut response = Response::new(Body::full(""));
        *response.status_mut() = status;
        Failures::of([LIMITED]).travel_with(&mut response);
        ready(response).boxed()
    }
}

impl Clients {
    fn let_pass(&self, visit: &Visit, now: Instant) -> bool {
        // Whoever cannot be told apart is nobody's client.
        let Some(client) = self.key.of(visit, &self.hasher) else {
            return false;
        };
        let new = || {
            let (bucket, seen) = (self.rate.bucket(now), now);
            Ok::<_, std::convert::Infallible>(Arc::new(Mutex::new(Client { bucket, seen })))
        };
        let Ok(client) = self.known.get_or_insert_with(&client, new);
        let mut client = client.lock().unwrap_or_else(PoisonError::into_inner);
        if now.saturating_duration_since(client.seen) > self.forget_after {
            client.bucket = self.rate.bucket(now);
        }
        client.seen = now;
        client.bucket.take(&self.rate, now)
    }
}

impl Key {
    fn of(&self, visit: &Visit, hasher: &RandomState) -> Option<u64> {
        let header = |name: &HeaderName| visit.parts.headers.get(name);
        match self {
            Key::Ip(None) => Some(hasher.hash_one(visit.client)),
            Key::Ip(Some(name)) => {
                let listed = header_values::first_text(&visit.parts.headers, name);
                let first = listed.split([',', ':']).next();
                let address = first.and_then(|text| text.trim().parse().ok());
                Some(hasher.hash_one(address.unwrap_or(visit.client)))
            }
            Key::Header(name) => not_empty(header(name)?.as_bytes(), hasher),
            Key::Param(name) => {
                let (_, value) = visit.params.iter().find(|(param, _)| param == name)?;
                not_empty(value.as_bytes(), hasher)
            }
        }
    }
}

fn not_empty(key: &(impl Hash + ?Sized + AsRef<[u8]>), hasher: &RandomState) -> Option<u64> {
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
            let rate = Rate::new(rate, capacity).expect("a limit");
            Some((rate, Key::Ip(None), FORGET_AFTER))
        };
        for (options, all, each) in [
            (json!({"max_rate": 50}), Rate::new(50.0, 50), None),
            (json!({"max_rate": 0.5}), Rate::new(0.5, 1), None),
            (
                json!({"max_rate": 30, "every": "1m"}),
                Rate::new(0.5, 1),
                None,
            ),
            (
                json!({"max_rate": 5, "every": "10ms", "capacity": 9}),
                Rate::new(5.0, 9),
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
                Rate::new(9.0, 9),
                ip(5.0, 5),
            ),
            (
                json!({"client_max_rate": 2, "client_capacity": 7, "strategy": "ip"}),
                None,
                ip(2.0, 7),
            ),
        ] {
            let mut notes = Notes::default();
            let limits = read(&options, &mut notes);
            assert_eq!(limits, Limits { all, each }, "{options}");
            assert!(notes.refused().is_ok(), "{options}: {notes:?}");
        }
        let hourly = json!({"client_max_rate": 1, "strategy": "ip", "every": "1h"});
        let limits = read(&hourly, &mut Notes::default());
        let (_, _, forget_after) = limits.each.expect("a limit");
        assert!(forget_after > 3600 * second, "{forget_after:?}");
    }

    #[test]
    fn the_documented_capacity_of_a_client_needs_no_max_rate() {
        let options = json!({"client_max_rate": 5, "strategy": "ip"});
        let limits = Limits::read(&options, &mut Notes::default(), ClientCapacity::Documented);
        assert_eq!(limits.each.map(|(rate, ..)| rate), Rate::new(5.0, 5));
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
            let mut notes = Notes::default();
            read(&options, &mut notes);
            assert!(notes.refused().is_ok(), "{options}");
            assert!(
                notes.found.iter().any(|note| note.drops_protection),
                "{options}"
            );
        }
    }
}
