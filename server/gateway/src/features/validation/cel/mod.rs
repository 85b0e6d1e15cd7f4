//! `validation/cel`: expressions that a request, a response or a token must satisfy.
//!
//! As in KrakenD, the names that an expression mentions determine when it is evaluated. An expression that is false or cannot be
//! evaluated rejects the request.

mod rule;
mod text_rule;
mod variables;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use cel::common::ast::{Expr, IdedExpr, LiteralValue};
use cel::parser::{Macro, MacroExprHelper};
use cel::{Env, ParseError, Program, Value};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::StatusCode;
use krakend_template::translate_regex;
use serde_json::Value as JsonValue;
use tokio::time::{Instant, timeout_at};

use self::rule::{CelRule, VariableBindings, compile};
pub use self::text_rule::CelTextRule;
use self::variables::{
    RESPONSE_DATA, json_to_cel, now, request_variable, response_data_to_cel, response_variable,
};
use crate::base::json::LazyJson;
use crate::exchange::offload::Workers;
use crate::exchange::{GatewayBody, NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::{BuildContext, Diagnostics, LayerBuildError, PrefixedLog};
use crate::upstream::client::{BackendCallError, RejectionError};

/// Token rules need their own timeout, because a token is checked before its endpoint's timeout begins.
const TOKEN_RULE_TIMEOUT: Duration = Duration::from_secs(10);

const REQUEST_STAGE: &str = "req";
const RESPONSE_STAGE: &str = "resp";
const TOKEN_STAGE: &str = "JWT";

const VARIABLES: [&str; 11] = [
    "JWT",
    "now",
    "req_headers",
    "req_method",
    "req_params",
    "req_path",
    "req_querystring",
    "resp_completed",
    "resp_data",
    "resp_metadata_headers",
    "resp_metadata_status",
];

/// Identifiers that name a type, as in `type(JWT.aud) == list`.
const TYPE_NAMES: [&str; 10] = [
    "bool",
    "bytes",
    "double",
    "int",
    "list",
    "map",
    "null_type",
    "string",
    "type",
    "uint",
];

/// The functions of CEL's standard library. KrakenD declares no others.
const FUNCTIONS: [&str; 25] = [
    "bool",
    "bytes",
    "contains",
    "double",
    "duration",
    "dyn",
    "endsWith",
    "getDate",
    "getDayOfMonth",
    "getDayOfWeek",
    "getDayOfYear",
    "getFullYear",
    "getHours",
    "getMilliseconds",
    "getMinutes",
    "getMonth",
    "getSeconds",
    "int",
    "matches",
    "size",
    "startsWith",
    "string",
    "timestamp",
    "type",
    "uint",
];

/// The CEL environment: the standard library, with `matches` accepting Go's regular expressions.
static CEL_ENV: LazyLock<Arc<Env>> = LazyLock::new(|| {
    let mut env = Env::stdlib();
    for rewrite in [
        Macro::receiver("matches", 1, translate_pattern),
        Macro::global("matches", 2, translate_pattern),
    ] {
        env.add_macro(rewrite)
            .expect("the standard library has no macro of this name");
    }
    Arc::new(env)
});

/// Translates the literal pattern of a `matches` call from Go's syntax, and leaves the call in place.
#[expect(clippy::ptr_arg, reason = "the signature of a macro's expander")]
fn translate_pattern(
    helper: &mut MacroExprHelper<'_>,
    _target: &mut Option<IdedExpr>,
    arguments: &mut Vec<IdedExpr>,
) -> Result<Option<IdedExpr>, ParseError> {
    if let Some(argument) = arguments.last_mut()
        && let Expr::Literal(LiteralValue::String(pattern)) = &mut argument.expr
    {
        let translated = translate_regex(pattern.inner());
        if regex::Regex::new(&translated).is_err() {
            let message = format!(
                "{:?} is no valid regular expression, or too large",
                pattern.inner()
            );
            return Err(helper.new_error(argument.id, message));
        }
        *pattern = translated.into();
    }
    Ok(None)
}

pub fn check(options: &JsonValue, diagnostics: &mut Diagnostics) {
    let Some(all) = options.as_array() else {
        return diagnostics.unprotected(
            "",
            "nothing is checked: the options must be a list of objects with a \"check_expr\"",
        );
    };
    for (index, entry) in all.iter().enumerate() {
        let pointer = format!("/{index}/check_expr");
        let Some(source) = entry.get("check_expr").and_then(JsonValue::as_str) else {
            diagnostics.unprotected(
                format!("/{index}"),
                "this entry checks nothing: it has no \"check_expr\", which must be a string",
            );
            continue;
        };
        match compile(source, &VARIABLES) {
            Ok(program) => check_references(source, &program, pointer, diagnostics),
            Err(reason) => diagnostics.error(pointer, reason),
        }
    }
}

/// Reports an expression that is never evaluated, or that uses a function or variable which is unavailable when it is evaluated.
fn check_references(
    source: &str,
    program: &Program,
    pointer: String,
    diagnostics: &mut Diagnostics,
) {
    let references = program.references();
    let is_unknown =
        |name: &&str| name.starts_with(char::is_alphabetic) && !FUNCTIONS.contains(name);
    if let Some(name) = references.functions().into_iter().filter(is_unknown).min() {
        let message = format!(
            "{name:?} is not a function of CEL's standard library: KrakenD skips this expression, and the embedded gateway rejects every request that needs it"
        );
        return diagnostics.unprotected(pointer, message);
    }
    let stages = stages(source);
    let is_missing_in = |stage: &str, name: &str| name != "now" && !name.starts_with(stage);
    let used = VARIABLES
        .into_iter()
        .filter(|it| references.has_variable(it));
    let mut pairs = used.flat_map(|name| stages.iter().map(move |stage| (*stage, name)));
    if stages.is_empty() {
        let message =
            "the expression mentions none of req_…, resp_… and JWT, so KrakenD never evaluates it";
        diagnostics.unprotected(pointer, message);
    } else if let Some((stage, name)) = pairs.find(|it| is_missing_in(it.0, it.1)) {
        let message = format!(
            "the expression contains {stage:?}, so it is also evaluated where {name} does not exist, and rejects valid requests; write separate expressions for the token, the request and the response"
        );
        diagnostics.suspicious(pointer, message);
    }
}

/// Returns the stages in which an expression is evaluated. KrakenD decides by substring search.
fn stages(source: &str) -> Vec<&'static str> {
    let all = [REQUEST_STAGE, RESPONSE_STAGE, TOKEN_STAGE].into_iter();
    all.filter(|stage| source.contains(stage)).collect()
}

/// Whether only the token check evaluates an expression.
pub fn is_token_rule(source: &str) -> bool {
    stages(source) == [TOKEN_STAGE]
}

/// Whether an expression accepts a successful response whose body was not decoded. `None` if it does not read `resp_data`.
pub fn passes_without_data(source: &str) -> Option<bool> {
    let program = compile(source, &VARIABLES).ok()?;
    if !program.references().has_variable("resp_data") {
        return None;
    }
    // Only a response with a body has a status in expressions.
    let mut response = ProxyResponse::from_data(LazyJson::empty_object());
    response.body = Some(GatewayBody::full(Bytes::new()));
    let now = now();
    let mut bindings = bind(|name| response_variable(name, &response, &now));
    bindings.push((RESPONSE_DATA, response_data_to_cel(b"{}")));
    Some(matches!(
        CelRule::new(&program, &VARIABLES).evaluate(&bindings),
        Ok(Value::Bool(true))
    ))
}

fn bind(value: impl Fn(&str) -> Option<Value>) -> VariableBindings {
    let names = VARIABLES.into_iter();
    names
        .filter_map(|name| Some((name, value(name)?)))
        .collect()
}

/// The rules of one stage: token, request or response.
struct CelRuleSet {
    rules: Vec<CelRule>,
    workers: Workers,
    log: PrefixedLog,
}

impl CelRuleSet {
    /// `None` if no expression mentions the stage.
    fn for_stage(
        options: &JsonValue,
        stage: &str,
        log: PrefixedLog,
    ) -> Result<Option<Arc<Self>>, LayerBuildError> {
        let sources = options.as_array().into_iter().flatten();
        let sources = sources.filter_map(|entry| entry.get("check_expr")?.as_str());
        let sources = sources.filter(|source| source.contains(stage));
        let rules =
            sources.map(|source| Ok(CelRule::new(&compile(source, &VARIABLES)?, &VARIABLES)));
        let rules = rules
            .collect::<Result<Vec<_>, String>>()
            .map_err(LayerBuildError::InvalidRule)?;
        let workers = Workers::default();
        Ok((!rules.is_empty()).then(|| {
            Arc::new(Self {
                rules,
                workers,
                log,
            })
        }))
    }

    fn reads(&self, variable: &str) -> bool {
        self.rules.iter().any(|it| it.reads(variable))
    }

    /// Converts only the variables that a rule reads.
    fn bind(&self, value: impl Fn(&str) -> Option<Value>) -> VariableBindings {
        bind(|name| self.reads(name).then(|| value(name))?)
    }

    /// The number of the first rule that does not hold. `response_data` is empty unless a rule needs it.
    async fn first_failure(
        self: &Arc<Self>,
        bindings: VariableBindings,
        response_data: Bytes,
        deadline: Instant,
    ) -> Result<Option<usize>, BackendCallError> {
        let rules = self.clone();
        let evaluating = self.workers.validate(response_data, move |data| {
            let mut bindings = bindings.clone();
            if !data.is_empty() {
                bindings.push((RESPONSE_DATA, response_data_to_cel(data)));
            }
            (0..rules.rules.len()).find(|number| !rules.holds(*number, &bindings))
        });
        let Ok(result) = timeout_at(deadline, evaluating).await else {
            self.log
                .error("the expressions were not evaluated within the timeout");
            return Err(BackendCallError::Timeout);
        };
        result.map_err(BackendCallError::from_response_budget)
    }

    fn holds(&self, number: usize, bindings: &VariableBindings) -> bool {
        let result = self.rules[number].evaluate(bindings);
        let holds = matches!(result, Ok(Value::Bool(true)));
        let line = format_args!("expression #{number} returned {result:?}");
        if holds {
            self.log.debug(line);
        } else {
            self.log.info(line);
        }
        holds
    }
}

struct CelLayer {
    request_rules: Option<Arc<CelRuleSet>>,
    response_rules: Option<Arc<CelRuleSet>>,
    next: NextProxy,
}

pub fn wrap(
    options: &JsonValue,
    next: NextProxy,
    context: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let request_rules = CelRuleSet::for_stage(options, REQUEST_STAGE, context.layer_log("CEL"))?;
    let response_rules = CelRuleSet::for_stage(options, RESPONSE_STAGE, context.layer_log("CEL"))?;
    if request_rules.is_none() && response_rules.is_none() {
        return Ok(next);
    }
    Ok(Arc::new(CelLayer {
        request_rules,
        response_rules,
        next,
    }))
}

impl CelLayer {
    async fn handle(&self, request: Box<ProxyRequest>) -> Result<ProxyResponse, BackendCallError> {
        let (now, deadline) = (now(), request.deadline);
        if let Some(rules) = &self.request_rules {
            let bindings = rules.bind(|name| request_variable(name, &request, &now));
            if let Some(number) = rules
                .first_failure(bindings, Bytes::new(), deadline)
                .await?
            {
                let mut rejection = rejection_by_rule(number);
                rejection.is_skip = true;
                return Err(BackendCallError::Rejected(rejection));
            }
        }
        let response = self.next.call(request).await?;
        // KrakenD does not check a partial response.
        let Some(rules) = self
            .response_rules
            .as_ref()
            .filter(|_| response.errors.is_empty())
        else {
            return Ok(response);
        };
        let bindings = rules.bind(|name| response_variable(name, &response, &now));
        let data = rules
            .reads(RESPONSE_DATA)
            .then(|| response.data.to_counted_bytes());
        match rules
            .first_failure(bindings, data.unwrap_or_default(), deadline)
            .await?
        {
            Some(number) => Err(BackendCallError::Rejected(rejection_by_rule(number))),
            None => Ok(response),
        }
    }
}

impl Proxy for CelLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.handle(request).boxed()
    }
}

fn rejection_by_rule(number: usize) -> Box<RejectionError> {
    let message = format!("request aborted by evaluator #{number}");
    Box::new(RejectionError::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        message,
    ))
}

/// An endpoint's expressions about the token, which the JWT validator evaluates.
pub struct CelTokenRules(Arc<CelRuleSet>);

impl CelTokenRules {
    /// Returns `None` if no expression mentions `JWT`.
    pub fn from_options(
        options: &JsonValue,
        log: PrefixedLog,
    ) -> Result<Option<Self>, LayerBuildError> {
        Ok(CelRuleSet::for_stage(options, TOKEN_STAGE, log)?.map(Self))
    }

    /// Whether a token with these claims passes.
    pub async fn accepts(&self, claims: &JsonValue) -> bool {
        let now = now();
        let bindings = self.0.bind(|name| match name {
            "JWT" => Some(json_to_cel(claims)),
            "now" => Some(now.as_str().into()),
            _ => None,
        });
        let deadline = Instant::now() + TOKEN_RULE_TIMEOUT;
        matches!(
            self.0.first_failure(bindings, Bytes::new(), deadline).await,
            Ok(None)
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::features::GatewayLog;

    fn messages(options: JsonValue) -> Vec<String> {
        let mut diagnostics = Diagnostics::default();
        check(&options, &mut diagnostics);
        let messages = diagnostics.entries.into_iter();
        messages
            .map(|diagnostic| format!("{}: {}", diagnostic.pointer, diagnostic.message))
            .collect()
    }

    #[test]
    fn an_expression_that_could_never_be_evaluated_is_an_error() {
        let valid = json!([
            {"check_expr": "int(req_params.Id) % 3 == 0"},
            {"check_expr": "JWT.roles.exists(r, r == 'a') && timestamp(now).getHours() < 25"}
        ]);
        assert_eq!(messages(valid), [""; 0]);
        for (expression, expected) in [
            ("req_method ==", "cannot be read"),
            ("request.method == 'GET'", "is not a known variable"),
            ("now != ''", "KrakenD never evaluates it"),
            (
                "req_method.lowerAscii() == 'get'",
                "\"lowerAscii\" is not a function",
            ),
            ("JWT.sub == req_params.Id", "where JWT does not exist"),
            ("JWT.required", "contains \"req\""),
        ] {
            let messages = messages(json!([{"check_expr": expression}]));
            assert!(
                messages.len() == 1 && messages[0].contains(expected),
                "{messages:?}"
            );
        }
        assert_eq!(messages(json!([{}])).len(), 1);
        assert_eq!(messages(json!({"check_expr": "true"})).len(), 1);
    }

    #[tokio::test]
    async fn a_token_passes_only_if_all_token_rules_hold() {
        let options = json!([
            {"check_expr": "size(JWT.roles) > 1"},
            {"check_expr": "JWT.level >= 2 && now.startsWith('2')"},
            {"check_expr": "req_method == 'GET'"}
        ]);
        let log = PrefixedLog::new(&Arc::new(GatewayLog::disabled()), "");
        let checks = CelTokenRules::from_options(&options, log.clone())
            .unwrap()
            .unwrap();
        assert!(
            checks
                .accepts(&json!({"roles": ["a", "b"], "level": 2}))
                .await
        );
        assert!(!checks.accepts(&json!({"roles": ["a"], "level": 2})).await);
        assert!(!checks.accepts(&json!({"roles": ["a", "b"]})).await);
        assert!(
            CelTokenRules::from_options(&json!([]), log)
                .unwrap()
                .is_none()
        );
    }
}
