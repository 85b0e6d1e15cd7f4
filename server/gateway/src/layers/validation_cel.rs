//! `validation/cel`: expressions that a request, an answer or a token must fulfil.
//!
//! What an expression mentions says when it is asked, as with KrakenD. One that fails, or that cannot be answered, denies.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use cel::common::ast::{Expr, IdedExpr, LiteralValue};
use cel::parser::{Macro, MacroExprHelper};
use cel::{Context, Env, ParseError, Program, Value};
use chrono::{Local, SecondsFormat};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use krakend_template::translate_regex;
use serde_json::Value as Options;

use super::{NamedLog, Notes, Place, go_names};
use crate::engine::{Answer, Body, CallError, NextProxy, Proxy, Refusal, Request};
use crate::json::Json;
use crate::offload::with_json_tree;

const OF_REQUESTS: &str = "req";
const OF_ANSWERS: &str = "resp";
const OF_TOKENS: &str = "JWT";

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

/// The standard library, which is all that KrakenD declares.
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

/// The functions of the language.
static LANGUAGE: LazyLock<Arc<Env>> = LazyLock::new(|| {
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

pub fn check(options: &Options, notes: &mut Notes) {
    let Some(all) = options.as_array() else {
        return notes.unprotected(
            "",
            "nothing is checked: the options must be a list of objects with a \"check_expr\"",
        );
    };
    for (at, one) in all.iter().enumerate() {
        let pointer = format!("/{at}/check_expr");
        let Some(source) = one.get("check_expr").and_then(Options::as_str) else {
            notes.unprotected(
                format!("/{at}"),
                "this entry checks nothing: it has no \"check_expr\", which must be a string",
            );
            continue;
        };
        match compiled(source) {
            Ok(program) => check_references(source, &program, pointer, notes),
            Err(why) => notes.error(pointer, why),
        }
    }
}

/// Notes an expression that is never evaluated, or that uses something which does not exist when it is.
fn check_references(source: &str, program: &Program, pointer: String, notes: &mut Notes) {
    let references = program.references();
    let is_unknown =
        |name: &&str| name.starts_with(char::is_alphabetic) && !FUNCTIONS.contains(name);
    if let Some(name) = references.functions().into_iter().filter(is_unknown).min() {
        let message = format!(
            "{name:?} is not a function of CEL's standard library: KrakenD skips this expression, and the embedded gateway rejects every request that needs it"
        );
        return notes.unprotected(pointer, message);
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
        notes.unprotected(pointer, message);
    } else if let Some((stage, name)) = pairs.find(|it| is_missing_in(it.0, it.1)) {
        let message = format!(
            "the expression contains {stage:?}, so it is also evaluated where {name} does not exist, and rejects valid requests; write separate expressions for the token, the request and the response"
        );
        notes.doubt(pointer, message);
    }
}

/// When an expression is evaluated. KrakenD decides by substring.
fn stages(source: &str) -> Vec<&'static str> {
    let all = [OF_REQUESTS, OF_ANSWERS, OF_TOKENS].into_iter();
    all.filter(|stage| source.contains(stage)).collect()
}

/// Whether only the token check evaluates an expression.
pub fn is_token_rule(source: &str) -> bool {
    stages(source) == [OF_TOKENS]
}

/// Whether an expression accepts a successful response whose body was not decoded. `None` if it does not read `resp_data`.
pub fn passes_without_data(source: &str) -> Option<bool> {
    let program = compiled(source).ok()?;
    if !program.references().has_variable("resp_data") {
        return None;
    }
    // Only a response with a body has a status in expressions.
    let mut response = Answer::of(Json::empty_object());
    response.body = Some(Body::full(bytes::Bytes::new()));
    let now = now();
    let mut context = Context::with_env(LANGUAGE.clone());
    for name in VARIABLES {
        if let Some(value) = of_answer(name, &response, &now) {
            context.add_variable_from_value(name, value);
        }
    }
    Some(matches!(program.execute(&context), Ok(Value::Bool(true))))
}

fn compiled(source: &str) -> Result<Program, String> {
    let program = LANGUAGE.compile(source);
    let program = program.map_err(|errors| format!("the expression cannot be read: {errors}"))?;
    // Names that a macro binds stand at its beginning: `roles.exists(r, r == "a")`.
    let dense: String = source.split_whitespace().collect();
    let is_bound = |name: &str| {
        let binds = [format!("({name},"), format!(",{name},")];
        binds.iter().any(|it| dense.contains(it))
    };
    let references = program.references();
    let mut unknown = references.variables().into_iter();
    let unknown = unknown
        .find(|name| !VARIABLES.contains(name) && !TYPE_NAMES.contains(name) && !is_bound(name));
    match unknown {
        Some(name) => Err(format!(
            "{name:?} is not a known variable; use one of {}",
            VARIABLES.join(", ")
        )),
        None => Ok(program),
    }
}

/// Expressions that are asked at the same time.
struct Checks {
    all: Vec<(Program, Vec<&'static str>)>,
    log: NamedLog,
}

impl Checks {
    /// Those that mention something.
    fn of(options: &Options, mentioned: &str, log: NamedLog) -> Result<Self, String> {
        let sources = options.as_array().into_iter().flatten();
        let sources = sources.filter_map(|one| one.get("check_expr")?.as_str());
        let sources = sources.filter(|source| source.contains(mentioned));
        let all = sources.map(|source| {
            let program = compiled(source)?;
            let references = program.references();
            let used = VARIABLES.into_iter();
            let used = used.filter(|name| references.has_variable(name)).collect();
            Ok((program, used))
        });
        let all = all.collect::<Result<_, String>>()?;
        Ok(Checks { all, log })
    }

    /// The number of the first expression that is not fulfilled. `value` gives what there is.
    fn failed(&self, value: impl Fn(&str) -> Option<Value>) -> Option<usize> {
        let mut all = self.all.iter().enumerate();
        let failed = all.find(|(number, (program, used))| {
            let mut context = Context::with_env(LANGUAGE.clone());
            for name in used {
                if let Some(value) = value(name) {
                    context.add_variable_from_value(*name, value);
                }
            }
            let result = program.execute(&context);
            let line = format_args!("expression #{number} returned {result:?}");
            match result {
                Ok(Value::Bool(true)) => self.log.debug(line),
                _ => self.log.info(line),
            }
            !matches!(result, Ok(Value::Bool(true)))
        });
        failed.map(|(number, _)| number)
    }
}

struct Checked {
    before: Checks,
    after: Arc<Checks>,
    next: NextProxy,
}

pub fn wrap(options: &Options, next: NextProxy, place: &Place<'_>) -> Result<NextProxy, String> {
    let (before, after) = (
        Checks::of(options, OF_REQUESTS, place.log_of("CEL"))?,
        Checks::of(options, OF_ANSWERS, place.log_of("CEL"))?,
    );
    Ok(match before.all.is_empty() && after.all.is_empty() {
        true => next,
        false => Arc::new(Checked {
            before,
            after: Arc::new(after),
            next,
        }),
    })
}

impl Checked {
    async fn pass(&self, request: Box<Request>) -> Result<Answer, CallError> {
        let now = now();
        let failed = self.before.failed(|name| of_request(name, &request, &now));
        if let Some(number) = failed {
            let mut refusal = denied(number);
            refusal.is_skip = true;
            return Err(CallError::Refused(refusal));
        }
        let answer = self.next.call(request).await?;
        if !answer.errors.is_empty() {
            // KrakenD asks nothing of an answer of which a part is missing.
            return Ok(answer);
        }
        let checks = self.after.clone();
        let reads_data = checks.all.iter().any(|it| it.1.contains(&"resp_data"));
        let data = reads_data.then(|| answer.data.to_bytes());
        let checking = with_json_tree(data.unwrap_or_default(), move |_| {
            (checks.failed(|name| of_answer(name, &answer, &now)), answer)
        });
        let (failed, answer) = checking.await.map_err(CallError::from_response_budget)?;
        failed.map_or(Ok(answer), |number| Err(CallError::Refused(denied(number))))
    }
}

impl Proxy for Checked {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.pass(request).boxed()
    }
}

fn denied(number: usize) -> Box<Refusal> {
    let message = format!("request aborted by evaluator #{number}");
    Box::new(Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, message))
}

/// What an endpoint's expressions ask of a token, which its check calls.
pub struct TokenChecks(Checks);

impl TokenChecks {
    /// `None` where no expression speaks of tokens.
    pub fn of(options: &Options, log: NamedLog) -> Result<Option<Self>, String> {
        let checks = Checks::of(options, OF_TOKENS, log)?;
        Ok((!checks.all.is_empty()).then_some(TokenChecks(checks)))
    }

    /// Whether a token with these claims passes.
    pub fn pass(&self, claims: &Options) -> bool {
        let now = now();
        let failed = self.0.failed(|name| match name {
            "JWT" => Some(of_json(claims)),
            "now" => Some(now.as_str().into()),
            _ => None,
        });
        failed.is_none()
    }
}

fn now() -> String {
    Local::now().to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn of_request(name: &str, request: &Request, now: &str) -> Option<Value> {
    Some(match name {
        "now" => now.into(),
        "req_method" => request.method.as_str().into(),
        "req_path" => request.path.as_str().into(),
        "req_params" => {
            let params = request.params.iter();
            let params = params.map(|(name, value)| (go_names::param(name), value.clone()));
            params.collect::<HashMap<_, _>>().into()
        }
        "req_headers" => of_headers(&request.headers),
        "req_querystring" => {
            let mut query = HashMap::<String, Vec<String>>::new();
            for (name, value) in &request.query {
                query.entry(name.clone()).or_default().push(value.clone());
            }
            query.into()
        }
        _ => return None,
    })
}

fn of_answer(name: &str, answer: &Answer, now: &str) -> Option<Value> {
    Some(match name {
        "now" => now.into(),
        "resp_completed" => Value::Bool(answer.is_complete),
        // What is decoded has no status in KrakenD.
        "resp_metadata_status" => {
            let status = answer.body.as_ref().map(|_| answer.status.as_u16());
            Value::Int(status.unwrap_or_default().into())
        }
        "resp_metadata_headers" => of_headers(&answer.headers),
        "resp_data" => match answer.data.is_null() {
            true => HashMap::<String, Value>::new().into(),
            false => of_json(&answer.data.to_value()),
        },
        _ => return None,
    })
}

fn of_headers(headers: &HeaderMap) -> Value {
    let all = headers.keys().map(|name| {
        let values = headers.get_all(name).iter();
        let values = values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        (go_names::header(name.as_str()), values.collect::<Vec<_>>())
    });
    all.collect::<HashMap<_, _>>().into()
}

fn of_json(json: &Options) -> Value {
    match json {
        Options::Null => Value::Null,
        Options::Bool(flag) => Value::Bool(*flag),
        Options::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(number), _) => Value::Int(number),
            (None, number) => Value::Float(number.unwrap_or_default()),
        },
        Options::String(text) => text.as_str().into(),
        Options::Array(items) => Value::List(Arc::new(items.iter().map(of_json).collect())),
        Options::Object(members) => {
            let members = members.iter();
            let members = members.map(|(name, value)| (name.clone(), of_json(value)));
            members.collect::<HashMap<_, _>>().into()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::layers::Log;

    fn found(options: Options) -> Vec<String> {
        let mut notes = Notes::default();
        check(&options, &mut notes);
        let found = notes.found.into_iter();
        found
            .map(|note| format!("{}: {}", note.pointer, note.message))
            .collect()
    }

    #[test]
    fn an_expression_that_could_never_be_asked_is_an_error() {
        let fine = json!([
            {"check_expr": "int(req_params.Id) % 3 == 0"},
            {"check_expr": "JWT.roles.exists(r, r == 'a') && timestamp(now).getHours() < 25"}
        ]);
        assert_eq!(found(fine), [""; 0]);
        for (expression, words) in [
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
            let found = found(json!([{"check_expr": expression}]));
            assert!(found.len() == 1 && found[0].contains(words), "{found:?}");
        }
        assert_eq!(found(json!([{}])).len(), 1);
        assert_eq!(found(json!({"check_expr": "true"})).len(), 1);
    }

    #[test]
    fn a_token_passes_when_all_that_is_asked_of_it_is_so() {
        let options = json!([
            {"check_expr": "size(JWT.roles) > 1"},
            {"check_expr": "JWT.level >= 2 && now.startsWith('2')"},
            {"check_expr": "req_method == 'GET'"}
        ]);
        let log = NamedLog::new(&Arc::new(Log::none()), "");
        let checks = TokenChecks::of(&options, log.clone()).unwrap().unwrap();
        assert!(checks.pass(&json!({"roles": ["a", "b"], "level": 2})));
        assert!(!checks.pass(&json!({"roles": ["a"], "level": 2})));
        assert!(!checks.pass(&json!({"roles": ["a", "b"]})));
        assert!(TokenChecks::of(&json!([]), log).unwrap().is_none());
    }
}
