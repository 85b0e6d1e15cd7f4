//! `sequential` of `proxy`: calls the backends one after another, so that each can use values from earlier responses.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::{ProxyOptions, shadow};
use crate::base::json::{JsonObject, LazyJson};
use crate::config::{BackendConfig, EndpointConfig, UrlPattern};
use crate::exchange::merge::ResponseMerger;
use crate::exchange::offload::{MAX_INLINE_TRANSFORM_BYTES, Workers};
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::protocol::body_buffer::read_body;
use crate::upstream::client::{BackendCallError, ClientBody};

/// Deeper levels of a parameter's value stay JSON, because each level costs stack and another copy of the value.
const MAX_PARAM_DEPTH: usize = 32;

struct SequentialProxy {
    steps: Vec<SequentialStep>,
    timeout: Duration,
    /// Whether every backend gets the client's body. If all backends use GET or HEAD, by default only the first does.
    repeats_body: bool,
    workers: Workers,
}

struct SequentialStep {
    next: NextProxy,
    /// This backend's parameters that are filled from earlier responses.
    params: Vec<ResponseParam>,
    /// Whether a later backend uses a value from this backend's response.
    is_referenced: bool,
    /// Whether a later backend uses this backend's entire response body.
    is_body_referenced: bool,
}

/// A parameter that refers to an earlier response, such as `resp0_user.id`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ResponseParam {
    name: String,
    backend_index: usize,
    /// The path within the response. Empty for the entire body of a pass-through backend.
    path: Vec<String>,
}

/// The parts of a response that are retained for later backends.
struct EarlierResponse {
    data: LazyJson,
    text: Option<String>,
}

pub fn wrap(
    backends: Vec<(&BackendConfig, NextProxy)>,
    options: &ProxyOptions,
    endpoint_timeout: Duration,
) -> NextProxy {
    let is_read_only = |backend: &BackendConfig| matches!(backend.method.as_str(), "GET" | "HEAD");
    let repeats_body =
        options.is_sandboxed || !backends.iter().all(|(backend, _)| is_read_only(backend));
    let steps = backends
        .into_iter()
        .enumerate()
        .map(|(index, (backend, next))| {
            let pattern = UrlPattern::compile(&backend.url_pattern);
            let propagated = options.propagated.iter().map(String::as_str);
            let names = pattern.parameters().chain(propagated);
            let params = names
                .filter_map(ResponseParam::parse)
                .filter(|param| param.backend_index < index);
            SequentialStep {
                next,
                params: params.collect(),
                is_referenced: false,
                is_body_referenced: false,
            }
        });
    let mut steps: Vec<SequentialStep> = steps.collect();
    for index in 0..steps.len() {
        let params = steps.iter().flat_map(|step| &step.params);
        let references: Vec<_> = params
            .filter(|param| param.backend_index == index)
            .collect();
        let is_body_referenced = references.iter().any(|param| param.path.is_empty());
        (steps[index].is_referenced, steps[index].is_body_referenced) =
            (!references.is_empty(), is_body_referenced);
    }
    Arc::new(SequentialProxy {
        steps,
        timeout: endpoint_timeout.mul_f64(0.85),
        repeats_body,
        workers: Workers::default(),
    })
}

/// Whether the backends that have been parsed so far provide the parameter `name` to the endpoint's next backend.
pub fn provides_param(endpoint: &EndpointConfig, name: &str) -> bool {
    let regular_backends = endpoint.backends.iter().filter(|it| shadow(it).is_none());
    let earlier = ResponseParam::parse(name)
        .is_some_and(|param| param.backend_index < regular_backends.count());
    earlier && ProxyOptions::for_endpoint(endpoint).is_sequential
}

impl ResponseParam {
    /// Parses a name such as `resp0_user.id`, or `resp0` for the entire body.
    fn parse(name: &str) -> Option<Self> {
        let rest = name.strip_prefix("resp").or(name.strip_prefix("Resp"))?;
        let digits = rest
            .find(|c: char| !c.is_ascii_digit())
            .unwrap_or(rest.len());
        let (backend_index, path) = rest.split_at(digits);
        let path = path.strip_prefix('_').unwrap_or(path);
        Some(ResponseParam {
            name: format!("resp{rest}"),
            backend_index: backend_index.parse().ok()?,
            path: match path {
                "" => Vec::new(),
                path => path.split('.').map(str::to_owned).collect(),
            },
        })
    }

    /// Returns `None` if the earlier responses lack the value. The placeholder then stays in the URL, so that no shortened URL is
    /// requested.
    async fn value(
        &self,
        responses: &[EarlierResponse],
        merged: &ResponseMerger,
        workers: &Workers,
    ) -> Result<Option<String>, BackendCallError> {
        let response = responses.get(self.backend_index);
        if self.path.is_empty() {
            return Ok(response.and_then(|it| it.text.clone()));
        }
        let Some(own_data) = response.map(|it| &it.data).filter(|it| it.is_object()) else {
            return Ok(None);
        };
        // As in KrakenD, `resp0` also includes the members that were merged in from later responses.
        let merged_data = merged.data().filter(|_| self.backend_index == 0);
        let data = merged_data.unwrap_or(own_data).clone();
        if !data.is_longer_than(MAX_INLINE_TRANSFORM_BYTES) {
            return Ok(param_at(data, &self.path));
        }
        let path = self.path.clone();
        (workers.process_response(move || Ok(param_at(data, &path)))).await
    }
}

fn param_at(data: LazyJson, path: &[String]) -> Option<String> {
    lookup(&data.into_object()?, path).map(|value| format_param(&value))
}

/// Returns the value at a path. If an intermediate object is missing, KrakenD looks up the last name in the deepest object that
/// it reached.
fn lookup(members: &JsonObject, path: &[String]) -> Option<LazyJson> {
    let (last, parents) = path.split_last()?;
    let mut current: Option<JsonObject> = None;
    for name in parents {
        let inner = current.as_ref().unwrap_or(members).get(name.as_str());
        match inner.and_then(|inner| inner.clone().into_object()) {
            Some(inner) => current = Some(inner),
            None => break,
        }
    }
    current
        .as_ref()
        .unwrap_or(members)
        .get(last.as_str())
        .cloned()
}

/// Formats a value as KrakenD does for a URL.
fn format_param(value: &LazyJson) -> String {
    match value.clone().into_array() {
        Some(items) => items
            .iter()
            .map(|it| format_like_go(it, 0))
            .collect::<Vec<_>>()
            .join(","),
        None => format_like_go(value, 0),
    }
}

/// Formats a value like Go's `%v`.
fn format_like_go(value: &LazyJson, depth: usize) -> String {
    if depth > MAX_PARAM_DEPTH {
        return String::from_utf8_lossy(&value.to_bytes()).into_owned();
    }
    if let Some(text) = value.as_str() {
        return text.into_owned();
    }
    if let Some(items) = value.clone().into_array() {
        let items: Vec<_> = items
            .iter()
            .map(|it| format_like_go(it, depth + 1))
            .collect();
        return format!("[{}]", items.join(" "));
    }
    if let Some(members) = value.clone().into_object() {
        let members = members.iter();
        let members: Vec<_> = members
            .map(|(name, it)| format!("{name}:{}", format_like_go(it, depth + 1)))
            .collect();
        return format!("map[{}]", members.join(" "));
    }
    if value.is_null() {
        "<nil>".to_owned()
    } else {
        String::from_utf8_lossy(&value.to_bytes()).into_owned()
    }
}

impl SequentialProxy {
    async fn run(&self, mut request: Box<ProxyRequest>) -> Result<ProxyResponse, BackendCallError> {
        let deadline = request.deadline.min(Instant::now() + self.timeout);
        request.deadline = deadline;
        if self.repeats_body {
            request.body.read(deadline).await?;
        }
        let mut merged = ResponseMerger::default();
        let mut responses = Vec::with_capacity(self.steps.len());
        for step in &self.steps {
            for param in &step.params {
                if request.param(&param.name).is_none_or(str::is_empty)
                    && let Some(value) = param.value(&responses, &merged, &self.workers).await?
                {
                    set_param(&mut request, &param.name, value);
                }
            }
            let mut copy = request.copy();
            if !self.repeats_body {
                copy.body = std::mem::replace(&mut request.body, ClientBody::Empty);
            }
            let mut response = match step.next.call(copy).await {
                Ok(response) => response,
                // Nothing has been merged yet, so the client gets this error.
                Err(error) if responses.is_empty() => return Err(error),
                Err(error) => {
                    merged.add(Err(error), &self.workers).await?;
                    break;
                }
            };
            let text = if step.is_body_referenced {
                take_body_text(&mut response).await
            } else {
                None
            };
            let is_complete = response.is_complete;
            let data = if step.is_referenced {
                response.data.clone()
            } else {
                LazyJson::null()
            };
            merged.add(Ok(response), &self.workers).await?;
            if !is_complete {
                break;
            }
            responses.push(EarlierResponse { data, text });
        }
        merged.finish(self.steps.len())
    }
}

fn set_param(request: &mut ProxyRequest, name: &str, value: String) {
    request.params.retain(|(param, _)| param != name);
    request.params.push((name.to_owned(), value));
}

/// Takes the body of a pass-through response and returns it as text.
async fn take_body_text(response: &mut ProxyResponse) -> Option<String> {
    let bytes = read_body(response.body.take()?).await.ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

impl Proxy for SequentialProxy {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.run(request).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_name_an_earlier_response_and_a_path_in_it() {
        let parse = |name: &str| {
            ResponseParam::parse(name).map(|it| (it.backend_index, it.path.join("/"), it.name))
        };
        let expected = |backend_index, path: &str, param: &str| {
            Some((backend_index, path.to_owned(), param.to_owned()))
        };
        assert_eq!(
            parse("resp0_user.id"),
            expected(0, "user/id", "resp0_user.id")
        );
        assert_eq!(parse("Resp12"), expected(12, "", "resp12"));
        assert_eq!(parse("id"), None);
        assert_eq!(parse("response"), None);
    }

    #[test]
    fn values_are_written_as_krakend_writes_them() {
        let data =
            br#"{"a": {"b": [1, "x", {"c": null}]}, "b": 1.0, "e": [], "m": {"k": [true, 2]}}"#;
        let members = LazyJson::parse(&bytes::Bytes::from_static(data))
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
            let value = lookup(&members, &path).map(|it| format_param(&it));
            assert_eq!(value.as_deref(), expected, "{path:?}");
        }
    }
}
