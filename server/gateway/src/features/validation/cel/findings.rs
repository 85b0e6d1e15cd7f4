//! Reports the rules that do not decide as their author means.

use bytes::Bytes;
use cel::Value;
use cel::common::ast::IdedExpr;
use cel::common::ast::operators::{CONDITIONAL, LOGICAL_AND, LOGICAL_OR};
use krakend_redact::is_unfilled;
use serde_json::Value as JsonValue;

use super::rule::{CelRule, compile};
use super::type_check::{IntegerUse, NamedInput, check_types, named_inputs};
use super::variables::{NumberTypes, RESPONSE_DATA, now, response_data_to_cel, response_variable};
use super::{REQUEST_STAGE, RESPONSE_STAGE, TOKEN_STAGE, VARIABLES, bind};
use crate::base::json::LazyJson;
use crate::config::AffectedGateways;
use crate::exchange::{GatewayBody, ProxyResponse};
use crate::features::Diagnostics;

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
            Err(reason) => {
                let message = format!(
                    "KrakenD skips this rule, and with a syntax error those beside it too: {reason}"
                );
                diagnostics.error(&pointer, reason);
                if !is_unfilled(source) {
                    diagnostics.no_effect(AffectedGateways::All, pointer, message);
                }
            }
        }
    }
}

/// Reports an expression that is never evaluated, or that uses a function or variable which is unavailable when it is evaluated.
fn check_references(
    source: &str,
    program: &IdedExpr,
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
    let mut pairs = used
        .clone()
        .flat_map(|name| stages.iter().map(move |stage| (*stage, name)));
    if stages.is_empty() {
        let message = "the expression mentions none of req_…, resp_… and JWT, so KrakenD never evaluates it; to check each request, append && req_method != ''";
        return diagnostics.unprotected(pointer, message);
    }
    if let Some((stage, name)) = pairs.find(|it| is_missing_in(it.0, it.1)) {
        let is_accidental = !used.clone().any(|own| own.starts_with(stage));
        let advice = if is_accidental {
            format!(
                "KrakenD only searches the text, so split that word, as in ['…{}' + '{}…']",
                &stage[..1],
                &stage[1..]
            )
        } else if stages == [REQUEST_STAGE, TOKEN_STAGE] {
            "to compare a claim with the request, pass it on in a header with \"propagate_claims\", and read that header".to_owned()
        } else {
            "write separate expressions for the token, the request and the response".to_owned()
        };
        let message = format!(
            "the expression contains {stage:?}, so it is also evaluated where {name} does not exist, and rejects valid requests; {advice}"
        );
        diagnostics.suspicious(&pointer, message);
        // Only these operators can ignore an operand that fails.
        let can_recover = [LOGICAL_AND, LOGICAL_OR, CONDITIONAL]
            .iter()
            .any(|operator| references.has_function(operator));
        if is_accidental || !can_recover {
            diagnostics.mark_last_as_failing();
        }
    }
    report_types(program, pointer, diagnostics);
}

fn report_types(program: &IdedExpr, pointer: String, diagnostics: &mut Diagnostics) {
    let message = match check_types(program) {
        Ok(None) => return,
        Ok(Some(IntegerUse::Response)) => {
            "KrakenD has a response's numbers as strings, so this rule decides differently there; convert the member first, with int(…) or double(…), or with string(…) for a text"
        }
        Ok(Some(IntegerUse::Token)) => {
            "KrakenD has a token's numbers as doubles, so this rule decides differently there; convert such a claim first, as in int(JWT.level), and compare a text claim without string()"
        }
        Ok(Some(IntegerUse::LargeToken)) => {
            "KrakenD has a token's numbers as doubles, which cannot tell such large integers apart; let the issuer send this claim as a string, and compare texts"
        }
        Err(error) => {
            return diagnostics.no_effect(AffectedGateways::All, pointer, error.to_string());
        }
    };
    diagnostics.no_effect(AffectedGateways::Krakend, pointer, message);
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

pub fn inputs_of(source: &str) -> Vec<NamedInput> {
    // Parsing is the costly part of a check.
    let maps = ["req_headers", "req_params", "req_querystring"];
    if !maps.iter().any(|name| source.contains(name)) {
        return Vec::new();
    }
    compile(source, &VARIABLES).map_or_else(|_| Vec::new(), |program| named_inputs(&program))
}

pub fn is_response_rule(source: &str) -> bool {
    source.contains(RESPONSE_STAGE)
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
    bindings.push((
        RESPONSE_DATA,
        response_data_to_cel(b"{}", NumberTypes::Integers),
    ));
    Some(matches!(
        CelRule::new(&program, &VARIABLES).evaluate(&bindings),
        Ok(Value::Bool(true))
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
            assert!(messages[0].contains(expected), "{messages:?}");
        }
        assert_eq!(messages(json!([{}])).len(), 1);
        assert_eq!(messages(json!({"check_expr": "true"})).len(), 1);
    }

    #[test]
    fn a_rule_that_cannot_pass_in_one_of_its_stages_fails_every_request() {
        for (source, expected) in [
            ("!has(resp_data.frequency) || resp_completed", true),
            ("JWT.sub == req_params.Id", true),
            ("req_method == 'GET' || resp_completed", false),
            ("!(('f' + 'r' + 'equency') in resp_data)", false),
        ] {
            let mut diagnostics = Diagnostics::default();
            check(&json!([{"check_expr": source}]), &mut diagnostics);
            let fails = diagnostics.entries.iter().any(|entry| entry.fails_requests);
            assert_eq!(fails, expected, "{source}");
        }
    }
}
