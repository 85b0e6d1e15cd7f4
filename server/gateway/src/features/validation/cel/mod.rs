//! `validation/cel`: expressions that a request, a response or a token must satisfy.
//!
//! As in KrakenD, the names that an expression mentions determine when it is evaluated. An expression that is false or cannot be
//! evaluated rejects the request.

mod conversions;
mod findings;
mod rule;
mod text_rule;
mod type_check;
mod types;
mod variables;

use std::cell::LazyCell;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use cel::common::ast::{Expr, IdedExpr, LiteralValue};
use cel::parser::{Macro, MacroExprHelper};
use cel::{Env, ParseError, Value};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::StatusCode;
use krakend_template::translate_regex;
use serde_json::Value as JsonValue;
use tokio::time::{Instant, timeout_at};

pub use self::findings::{check, inputs_of, is_response_rule, is_token_rule, passes_without_data};
use self::rule::{CelRule, VariableBindings, compile};
pub use self::text_rule::CelTextRule;
use self::type_check::check_types;
use self::variables::{
    NumberTypes, RESPONSE_DATA, json_to_cel, now, request_variable, response_data_to_cel,
    response_variable,
};
use crate::exchange::offload::Workers;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::{BuildContext, LayerBuildError, PrefixedLog};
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
    conversions::declare(&mut env);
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

fn bind(value: impl Fn(&str) -> Option<Value>) -> VariableBindings {
    let names = VARIABLES.into_iter();
    names
        .filter_map(|name| Some((name, value(name)?)))
        .collect()
}

/// The rules of one stage: token, request or response.
struct CelRuleSet {
    rules: Vec<StageRule>,
    workers: Workers,
    log: PrefixedLog,
}

struct StageRule {
    rule: CelRule,
    numbers: NumberTypes,
}

/// The data of a response or a token, which each rule gets with its own [`NumberTypes`].
enum RuleData {
    None,
    Response(Bytes),
    Claims(JsonValue),
}

impl StageRule {
    fn compile(source: &str) -> Result<Self, String> {
        let program = compile(source, &VARIABLES)?;
        let numbers = match check_types(&program) {
            Ok(None) => NumberTypes::AsInKrakend,
            Ok(Some(_)) | Err(_) => NumberTypes::Integers,
        };
        let rule = CelRule::new(&program, &VARIABLES);
        Ok(Self { rule, numbers })
    }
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
        let rules = sources
            .map(StageRule::compile)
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
        self.rules.iter().any(|own| own.rule.reads(variable))
    }

    /// Converts only the variables that a rule reads.
    fn bind(&self, value: impl Fn(&str) -> Option<Value>) -> VariableBindings {
        bind(|name| self.reads(name).then(|| value(name))?)
    }

    /// The number of the first rule that does not hold.
    async fn first_failure(
        self: &Arc<Self>,
        bindings: VariableBindings,
        data: RuleData,
        deadline: Instant,
    ) -> Result<Option<usize>, BackendCallError> {
        let rules = self.clone();
        let body = match &data {
            RuleData::Response(body) => body.clone(),
            RuleData::None | RuleData::Claims(_) => Bytes::new(),
        };
        let evaluating = self.workers.validate(body, move |body| {
            let with_data = |numbers| {
                let mut bindings = bindings.clone();
                bindings.extend(match &data {
                    RuleData::None => None,
                    RuleData::Response(_) => {
                        Some((RESPONSE_DATA, response_data_to_cel(body, numbers)))
                    }
                    RuleData::Claims(claims) => Some(("JWT", json_to_cel(claims, numbers))),
                });
                bindings
            };
            let as_in_krakend = LazyCell::new(|| with_data(NumberTypes::AsInKrakend));
            let with_integers = LazyCell::new(|| with_data(NumberTypes::Integers));
            (0..rules.rules.len()).find(|number| match rules.rules[*number].numbers {
                NumberTypes::AsInKrakend => !rules.holds(*number, &as_in_krakend),
                NumberTypes::Integers => !rules.holds(*number, &with_integers),
            })
        });
        let Ok(result) = timeout_at(deadline, evaluating).await else {
            self.log
                .error("the expressions were not evaluated within the timeout");
            return Err(BackendCallError::Timeout);
        };
        result.map_err(BackendCallError::from_response_budget)
    }

    fn holds(&self, number: usize, bindings: &VariableBindings) -> bool {
        let result = self.rules[number].rule.evaluate(bindings);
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
                .first_failure(bindings, RuleData::None, deadline)
                .await?
            {
                let mut rejection = rejection_by_rule(number);
                rejection.is_skip = true;
                return Err(BackendCallError::Rejected(rejection));
            }
        }
        let response = self.next.call(request).await?;
        if response.is_fallback {
            return Ok(response);
        }
        // Unlike KrakenD, this checks a partial response too.
        let Some(rules) = &self.response_rules else {
            return Ok(response);
        };
        let bindings = rules.bind(|name| response_variable(name, &response, &now));
        let data = if rules.reads(RESPONSE_DATA) {
            RuleData::Response(response.data.to_counted_bytes())
        } else {
            RuleData::None
        };
        match rules.first_failure(bindings, data, deadline).await? {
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
    pub async fn accepts(&self, claims: JsonValue) -> bool {
        let bindings = self.0.bind(|name| (name == "now").then(|| now().into()));
        let claims = RuleData::Claims(claims);
        let deadline = Instant::now() + TOKEN_RULE_TIMEOUT;
        matches!(
            self.0.first_failure(bindings, claims, deadline).await,
            Ok(None)
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::features::GatewayLog;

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
                .accepts(json!({"roles": ["a", "b"], "level": 2}))
                .await
        );
        assert!(!checks.accepts(json!({"roles": ["a"], "level": 2})).await);
        assert!(!checks.accepts(json!({"roles": ["a", "b"]})).await);
        assert!(
            CelTokenRules::from_options(&json!([]), log)
                .unwrap()
                .is_none()
        );
    }
}
