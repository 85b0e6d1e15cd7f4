//! `sequential` of `proxy`: one backend after the other, each with parts of what the earlier ones answered.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::proxy::{Options, shadow};
use crate::body_buffer::read_body;
use crate::config::{Backend, Endpoint, UrlPattern};
use crate::engine::{Answer, CallError, ClientBody, Merged, NextProxy, Proxy, Request};
use crate::json::{Json, Object};

struct Sequence {
    steps: Vec<Step>,
    timeout: Duration,
    /// Whether every backend gets the client's body: with reading methods alone only the first does.
    repeats_body: bool,
}

struct Step {
    next: NextProxy,
    /// Parameters for this one, from earlier answers.
    fills: Vec<Fill>,
    /// Whether a later one needs something of this one's answer.
    is_told: bool,
    /// Whether that is its whole text.
    is_told_whole: bool,
}

/// A parameter such as `resp0_user.id`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Fill {
    param: String,
    from: usize,
    /// Empty for the whole answer of a backend that is passed through.
    path: Vec<String>,
}

/// What is kept of an answer.
struct Part {
    data: Json,
    text: Option<String>,
}

pub fn wrap(
    backends: Vec<(&Backend, NextProxy)>,
    options: &Options,
    endpoint_timeout: Duration,
) -> NextProxy {
    let reads = |backend: &Backend| matches!(backend.method.as_str(), "GET" | "HEAD");
    let repeats_body = options.is_sandboxed || !backends.iter().all(|(backend, _)| reads(backend));
    let steps = backends
        .into_iter()
        .enumerate()
        .map(|(at, (backend, next))| {
            let pattern = UrlPattern::compile(&backend.url_pattern);
            let propagated = options.propagated.iter().map(String::as_str);
            let named = pattern.parameters().chain(propagated);
            let fills = named.filter_map(Fill::read).filter(|fill| fill.from < at);
            Step {
                next,
                fills: fills.collect(),
                is_told: false,
                is_told_whole: false,
            }
        });
    let mut steps: Vec<Step> = steps.collect();
    for at in 0..steps.len() {
        let fills = steps.iter().flat_map(|step| &step.fills);
        let told: Vec<_> = fills.filter(|fill| fill.from == at).collect();
        let is_told_whole = told.iter().any(|fill| fill.path.is_empty());
        (steps[at].is_told, steps[at].is_told_whole) = (!told.is_empty(), is_told_whole);
    }
    Arc::new(Sequence {
        steps,
        timeout: endpoint_timeout.mul_f64(0.85),
        repeats_body,
    })
}

/// Whether an endpoint, as far as it was read, fills a parameter for the backend that follows.
pub fn fills(endpoint: &Endpoint, name: &str) -> bool {
    let answering = endpoint.backends.iter().filter(|it| shadow(it).is_none());
    let earlier = Fill::read(name).is_some_and(|fill| fill.from < answering.count());
    earlier && Options::of(endpoint).is_sequential
}

impl Fill {
    /// From a name such as `resp0_user.id`, or `resp0` for everything.
    fn read(name: &str) -> Option<Self> {
        let rest = name.strip_prefix("resp").or(name.strip_prefix("Resp"))?;
        let digits = rest
            .find(|c: char| !c.is_ascii_digit())
            .unwrap_or(rest.len());
        let (from, path) = rest.split_at(digits);
        let path = path.strip_prefix('_').unwrap_or(path);
        Some(Fill {
            param: format!("resp{rest}"),
            from: from.parse().ok()?,
            path: match path {
                "" => Vec::new(),
                path => path.split('.').map(str::to_owned).collect(),
            },
        })
    }

    /// `None` where the answers do not have it: the parameter then stays as it was written, and no shorter address is asked.
    fn value(&self, parts: &[Part], merged: &Merged) -> Option<String> {
        let part = parts.get(self.from)?;
        if self.path.is_empty() {
            return part.text.clone();
        }
        // What was merged into the first answer counts as its own, as with KrakenD.
        let own = part.data.clone().into_object()?;
        let members = merged.members().filter(|_| self.from == 0);
        let found = lookup(members.unwrap_or(&own), &self.path);
        found.map(|value| text(&value))
    }
}

/// The value at a path. Where the way ends early, KrakenD looks for the last name at that place.
fn lookup(members: &Object, path: &[String]) -> Option<Json> {
    let (last, parents) = path.split_last()?;
    let mut opened: Option<Object> = None;
    for name in parents {
        let inner = opened.as_ref().unwrap_or(members).get(name.as_str());
        match inner.and_then(|inner| inner.clone().into_object()) {
            Some(inner) => opened = Some(inner),
            None => break,
        }
    }
    opened
        .as_ref()
        .unwrap_or(members)
        .get(last.as_str())
        .cloned()
}

/// A value as KrakenD writes it into an address.
fn text(value: &Json) -> String {
    match value.clone().into_array() {
        Some(items) => items.iter().map(go_text).collect::<Vec<_>>().join(","),
        None => go_text(value),
    }
}

/// A value as Go prints one.
fn go_text(value: &Json) -> String {
    if let Some(text) = value.as_str() {
        return text.into_owned();
    }
    if let Some(items) = value.clone().into_array() {
        let items: Vec<_> = items.iter().map(go_text).collect();
        return format!("[{}]", items.join(" "));
    }
    if let Some(members) = value.clone().into_object() {
        let members = members.iter();
        let members: Vec<_> = members
            .map(|(name, it)| format!("{name}:{}", go_text(it)))
            .collect();
        return format!("map[{}]", members.join(" "));
    }
    match value.is_null() {
        true => "<nil>".to_owned(),
        false => String::from_utf8_lossy(&value.to_bytes()).into_owned(),
    }
}

impl Sequence {
    async fn run(&self, mut request: Box<Request>) -> Result<Answer, CallError> {
        let deadline = request.deadline.min(Instant::now() + self.timeout);
        request.deadline = deadline;
        if self.repeats_body {
            request.body.read(deadline).await?;
        }
        let mut merged = Merged::default();
        let mut parts = Vec::with_capacity(self.steps.len());
        for step in &self.steps {
            for fill in &step.fills {
                if request.param(&fill.param).is_none_or(str::is_empty)
                    && let Some(value) = fill.value(&parts, &merged)
                {
                    set(&mut request, &fill.param, value);
                }
            }
            let mut copy = request.copy();
            if !self.repeats_body {
                copy.body = std::mem::replace(&mut request.body, ClientBody::Empty);
            }
            let mut answer = match step.next.call(copy).await {
                Ok(answer) => answer,
                // Nothing was merged yet, and the reason is the client's answer.
                Err(error) if parts.is_empty() => return Err(error),
                Err(error) => {
                    merged.add(Err(error));
                    break;
                }
            };
            let text = match step.is_told_whole {
                true => whole(&mut answer).await,
                false => None,
            };
            let is_complete = answer.is_complete;
            let data = match step.is_told {
                true => answer.data.clone(),
                false => Json::null(),
            };
            merged.add(Ok(answer));
            if !is_complete {
                break;
            }
            parts.push(Part { data, text });
        }
        merged.done(self.steps.len())
    }
}

fn set(request: &mut Request, name: &str, value: String) {
    request.params.retain(|(param, _)| param != name);
    request.params.push((name.to_owned(), value));
}

/// The text of an answer that is passed through.
async fn whole(answer: &mut Answer) -> Option<String> {
    let read = read_body(answer.body.take()?).await.ok()?;
    Some(String::from_utf8_lossy(&read).into_owned())
}

impl Proxy for Sequence {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.run(request).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_name_an_earlier_answer_and_a_place_in_it() {
        let fill = |name: &str| Fill::read(name).map(|it| (it.from, it.path.join("/"), it.param));
        let wanted =
            |from, path: &str, param: &str| Some((from, path.to_owned(), param.to_owned()));
        assert_eq!(fill("resp0_user.id"), wanted(0, "user/id", "resp0_user.id"));
        assert_eq!(fill("Resp12"), wanted(12, "", "resp12"));
        assert_eq!(fill("id"), None);
        assert_eq!(fill("response"), None);
    }

    #[test]
    fn values_are_written_as_krakend_writes_them() {
        let data =
            br#"{"a": {"b": [1, "x", {"c": null}]}, "b": 1.0, "e": [], "m": {"k": [true, 2]}}"#;
        let members = Json::read(&bytes::Bytes::from_static(data))
            .unwrap()
            .into_object()
            .unwrap();
        for (path, expected) in [
            ("a.b", Some("1,x,map[c:<nil>]")),
            ("b", Some("1.0")),
            ("nothing.b", Some("1.0")),
            ("e", Some("")),
            ("m", Some("map[k:[true 2]]")),
            ("a.z", None),
        ] {
            let path: Vec<_> = path.split('.').map(str::to_owned).collect();
            let value = lookup(&members, &path).map(|it| text(&it));
            assert_eq!(value.as_deref(), expected, "{path:?}");
        }
    }
}
