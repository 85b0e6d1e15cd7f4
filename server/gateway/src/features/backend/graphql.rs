//! `backend/graphql`: replaces the request to a backend with a GraphQL operation from the configuration.
//!
//! A query takes its variables from the request's parameters. A mutation takes them from the client's JSON body, and the
//! configured ones are defaults.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};
use krakend_redact::push_token;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::base::json::{JsonShape, LazyJson};
use crate::base::memory_budget;
use crate::exchange::offload::Workers;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::option_reader::lowercased;
use crate::features::proxy::static_response::with_go_floats;
use crate::features::{
    BuildContext, Diagnostics, LayerBuildError, OptionNames, ReadFileFn, go_names, url_query,
};
use crate::upstream::client::{BackendCallError, ClientBody, RejectionError};

pub const NAMESPACE: &str = "backend/graphql";

const OPTION_NAMES: OptionNames<'_> = OptionNames {
    known: &[
        "method",
        "operationname",
        "query",
        "query_path",
        "type",
        "variables",
    ],
    restricting: &[],
};

/// The nesting limit of `serde_json`.
const MAX_VARIABLE_DEPTH: usize = 127;

type GraphQlVariables = Map<String, Value>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct GraphQlOperation {
    #[serde(rename = "type")]
    kind: String,
    method: String,
    query: String,
    query_path: String,
    #[serde(rename = "operationname")]
    name: String,
    variables: GraphQlVariables,
}

struct GraphQlAdapter {
    operation: Arc<GraphQlOperation>,
    workers: Workers,
    next: NextProxy,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    GraphQlOperation::parse(options, diagnostics);
}

pub fn check_files(options: &Value, read_file: ReadFileFn<'_>, diagnostics: &mut Diagnostics) {
    let operation = GraphQlOperation::parse(options, &mut Diagnostics::default());
    if let Some(operation) = operation.filter(|operation| !operation.query_path.is_empty()) {
        diagnostics.read_file("/query_path", &operation.query_path, read_file);
    }
}

pub fn wrap(
    options: &Value,
    next: NextProxy,
    _: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let operation = GraphQlOperation::parse(options, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    let Some(mut operation) = operation else {
        return Ok(next);
    };
    let path = &operation.query_path;
    if !path.is_empty() {
        // KrakenD starts without the file, and then lets clients send the backend any operation they like.
        let query = std::fs::read(path).map_err(|error| LayerBuildError::UnreadableQuery {
            path: path.to_owned(),
            error,
        })?;
        operation.query = String::from_utf8_lossy(&query).into_owned();
    }
    Ok(Arc::new(GraphQlAdapter {
        operation: Arc::new(operation),
        workers: Workers::default(),
        next,
    }))
}

impl GraphQlOperation {
    /// Parses the options. Returns `None` if KrakenD would ignore the namespace.
    fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Option<Self> {
        const IGNORED: &str = "so KrakenD forwards the client's request unchanged, and clients can send any operation";
        if !options.is_object() {
            diagnostics.unprotected("", format!("the options are not an object, {IGNORED}"));
            return None;
        }
        let options = lowercased(options);
        diagnostics.unknown_options(&options, &OPTION_NAMES);
        let operation = GraphQlOperation::deserialize(&options).map_err(|error| {
            diagnostics.unprotected(
                "",
                format!("these options cannot be read, {IGNORED}: {error}"),
            );
        });
        let mut operation = operation.ok()?;
        operation.kind.make_ascii_lowercase();
        for (name, value) in &operation.variables {
            if value == "" || value == "{}" {
                let message = format!(
                    "KrakenD crashes at startup because the variable {name:?} is {value}; remove it, or give it a value"
                );
                diagnostics.error("/variables", message);
            }
        }
        if !matches!(operation.kind.as_str(), "query" | "mutation") {
            diagnostics.unprotected(
                "/type",
                format!("the type is neither \"query\" nor \"mutation\", {IGNORED}; set \"type\" to one of them"),
            );
            return None;
        }
        if operation.kind == "mutation" {
            operation.check_mutation_variables(diagnostics);
        }
        Some(operation)
    }

    fn check_mutation_variables(&self, diagnostics: &mut Diagnostics) {
        for (name, value) in &self.variables {
            let is_name = |name: &str| !name.is_empty() && !name.contains(['"', ':', ' ']);
            if parameter_name(value).is_some_and(is_name) {
                let mut pointer = "/variables".to_owned();
                push_token(&mut pointer, name);
                let message = format!(
                    "KrakenD fills in parameters only for a query, so this mutation sends {value} literally; have clients send {name:?} in the request body"
                );
                diagnostics.suspicious(pointer, message);
            }
        }
    }

    /// The configured variables, with each `"{name}"` replaced by that parameter. A missing parameter is empty.
    fn variables_from_params(&self, request: &ProxyRequest) -> GraphQlVariables {
        let mut variables = self.variables.clone();
        for value in variables.values_mut() {
            if let Some(name) = parameter_name(value) {
                let name = go_names::param(name);
                let param = request
                    .params
                    .iter()
                    .find(|(param, _)| go_names::param(param) == name);
                *value = param.map_or("", |(_, value)| value).into();
            }
        }
        variables
    }

    fn variables_from_body(&self, body: &[u8]) -> Result<GraphQlVariables, BackendCallError> {
        let from_client: GraphQlVariables =
            crate::base::json::decode_lossy(body).map_err(|error| {
                let message = format!("the body must be a JSON object of variables: {error}");
                let mut rejection = RejectionError::new(StatusCode::INTERNAL_SERVER_ERROR, message);
                rejection.is_gateway_limit = JsonShape::measure(body).depth > MAX_VARIABLE_DEPTH;
                BackendCallError::Rejected(Box::new(rejection))
            })?;
        let mut variables = self.variables.clone();
        variables.extend(from_client);
        Ok(variables)
    }

    /// The members of the GraphQL request, in KrakenD's order.
    fn members(&self, variables: GraphQlVariables) -> Vec<(&'static str, LazyJson)> {
        let mut members = vec![("query", LazyJson::string(&self.query))];
        if !self.name.is_empty() {
            members.push(("operationName", LazyJson::string(&self.name)));
        }
        if !variables.is_empty() {
            members.push(("variables", with_go_floats(&Value::Object(variables))));
        }
        members
    }
}

/// The name in a variable of the form `"{name}"`.
fn parameter_name(variable: &Value) -> Option<&str> {
    variable.as_str()?.strip_prefix('{')?.strip_suffix('}')
}

fn json_text(value: &LazyJson) -> String {
    String::from_utf8_lossy(&value.to_bytes()).into_owned()
}

fn encode_body(members: &[(&str, LazyJson)]) -> Bytes {
    let members: Vec<_> = members
        .iter()
        .map(|(name, value)| format!("\"{name}\":{}", json_text(value)))
        .collect();
    format!("{{{}}}", members.join(",")).into()
}

/// Puts the members into the URL, in place of any parameters with their names that the client sent.
fn set_query(
    request: &mut ProxyRequest,
    members: &[(&str, LazyJson)],
) -> Result<(), BackendCallError> {
    let url = request.url.take().ok_or(BackendCallError::NoAddress)?;
    let mut query = url_query::from_uri(&url);
    for (name, value) in members {
        let text = value
            .as_str()
            .map_or_else(|| json_text(value), String::from);
        url_query::set(&mut query, (*name).to_owned(), text);
    }
    request.url = url_query::replace_in(&url, &url_query::encode(&query));
    Ok(())
}

impl GraphQlAdapter {
    async fn send(
        &self,
        mut request: Box<ProxyRequest>,
    ) -> Result<ProxyResponse, BackendCallError> {
        let operation = &self.operation;
        let members = if operation.kind == "mutation" {
            let body = request.body.read(request.deadline).await?;
            let operation = operation.clone();
            let parsing = self.workers.with_json_tree(body, move |body| {
                let variables = operation.variables_from_body(body);
                variables.map(|it| operation.members(it))
            });
            parsing
                .await
                .map_err(BackendCallError::from_request_budget)??
        } else {
            operation.members(operation.variables_from_params(&request))
        };
        if operation.method.eq_ignore_ascii_case("GET") {
            set_query(&mut request, &members)?;
            request.method = Method::GET;
            request.headers.remove(CONTENT_LENGTH);
            request.body = ClientBody::Empty;
        } else {
            let body = memory_budget::count(encode_body(&members));
            request.method = Method::POST;
            request.headers.insert(CONTENT_LENGTH, body.len().into());
            request.body = ClientBody::full(body);
        }
        request
            .headers
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        self.next.call(request).await
    }
}

impl Proxy for GraphQlAdapter {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.send(request).boxed()
    }
}
