//! Makes conversions from strings, and `has()`, decide as in KrakenD. The `cel` crate ignores trailing
//! text, counts hours in a timestamp's own zone, and has no option for either.

use std::mem::take;
use std::sync::LazyLock;

use cel::common::ast::{CallExpr, EntryExpr, Expr, IdedExpr, ListExpr, MapExpr, operators};
use cel::common::types::{self, CelString};
use cel::common::value::CowVal;
use cel::{Env, ExecutionError};
use regex::Regex;

/// Returns the text that the crate reads as Go reads the given one, or `None` if Go rejects it.
type Normalizer = fn(&str) -> Option<String>;

const CONVERSIONS: [(&str, Normalizer); 5] = [
    ("bool", bool_text),
    ("double", double_text),
    ("duration", duration_text),
    ("timestamp", timestamp_text),
    ("uint", |text| {
        (!text.starts_with('+')).then(|| text.to_owned())
    }),
];

/// Declares a normalizer for each conversion, under a name that no rule can write.
pub(super) fn declare(env: &mut Env) {
    for (conversion, normalize) in CONVERSIONS {
        let name = normalizer_name(conversion);
        let declared =
            env.add_overload_with(&name, &name, vec![types::DYN_TYPE], move |mut arguments| {
                let argument = arguments.swap_remove(0);
                let Some(text) = argument.downcast_ref::<CelString>() else {
                    return Ok(argument);
                };
                match normalize(text.inner()) {
                    Some(text) => Ok(CowVal::owned(CelString::from(text))),
                    None => Err(ExecutionError::function_error(conversion, "malformed text")),
                }
            });
        declared.expect("the standard library has no function of this name");
    }
}

/// Passes each conversion's argument through its normalizer, and lets `has()` take any value.
pub(super) fn rewrite(expression: &mut IdedExpr) {
    match &mut expression.expr {
        Expr::Call(called) => {
            let target = called.target.as_deref_mut().into_iter();
            target.chain(&mut called.args).for_each(rewrite);
            if CONVERSIONS
                .iter()
                .any(|(name, _)| *name == called.func_name)
                && let [argument] = &mut called.args[..]
            {
                *argument = call(&normalizer_name(&called.func_name), [take(argument)]);
            }
        }
        Expr::List(list) => list.elements.iter_mut().for_each(rewrite),
        Expr::Map(map) => {
            for entry in &mut map.entries {
                if let EntryExpr::MapEntry(entry) = &mut entry.expr {
                    rewrite(&mut entry.key);
                    rewrite(&mut entry.value);
                }
            }
        }
        Expr::Comprehension(comprehension) => {
            rewrite(&mut comprehension.iter_range);
            rewrite(&mut comprehension.loop_step);
        }
        Expr::Select(select) => {
            rewrite(&mut select.operand);
            // Copying an operand with a test of its own would double the rule at each level.
            if select.test && !has_test(&select.operand) {
                let operand = (*select.operand).clone();
                *expression = guarded_test(take(expression), &operand);
            }
        }
        _ => {}
    }
}

fn has_test(operand: &IdedExpr) -> bool {
    operand.references().has_function(operators::LOGICAL_AND)
}

/// In KrakenD, `has()` is false for a member of a scalar, and fails for a member of a list.
fn guarded_test(test: IdedExpr, operand: &IdedExpr) -> IdedExpr {
    let literal = |expr| IdedExpr { id: 0, expr };
    let map = literal(Expr::Map(MapExpr::default()));
    let list = literal(Expr::List(ListExpr::default()));
    let has_type_of = |sample: &IdedExpr| {
        let types = [operand, sample].map(|value| call("type", [value.clone()]));
        call(operators::EQUALS, types)
    };
    let failure = call(operators::INDEX, [list.clone(), map.clone()]);
    let of_map = call(operators::LOGICAL_AND, [has_type_of(&map), test]);
    let of_list = call(operators::LOGICAL_AND, [has_type_of(&list), failure]);
    call(operators::LOGICAL_OR, [of_map, of_list])
}

fn call(function: &str, arguments: impl Into<Vec<IdedExpr>>) -> IdedExpr {
    let expr = Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: None,
        args: arguments.into(),
    });
    IdedExpr { id: 0, expr }
}

fn normalizer_name(conversion: &str) -> String {
    format!("@{conversion}_text")
}

#[expect(clippy::unnecessary_wraps, reason = "the signature of a normalizer")]
fn bool_text(text: &str) -> Option<String> {
    Some(match text {
        "T" | "F" => text.to_lowercase(),
        _ => text.to_owned(),
    })
}

fn double_text(text: &str) -> Option<String> {
    let has_digits = text.contains(|character: char| character.is_ascii_digit());
    let number: f64 = text.parse().ok()?;
    let is_signed_nan = number.is_nan() && text.starts_with(['+', '-']);
    let overflows = number.is_infinite() && has_digits;
    (!overflows && !is_signed_nan).then(|| text.to_owned())
}

fn duration_text(text: &str) -> Option<String> {
    static SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"^[-+]?(0|(([0-9]+\.?[0-9]*|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h))+)$";
        Regex::new(pattern).expect("the pattern is valid")
    });
    SYNTAX
        .is_match(text)
        .then(|| text.trim_prefix('+').replace(['µ', 'μ'], "u"))
}

/// Converts to UTC, in which hours and days are counted unless a rule names a zone.
fn timestamp_text(text: &str) -> Option<String> {
    static SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"^\d{4}-\d\d-\d\dT\d\d:\d\d:[0-5]\d(\.\d+)?(Z|[+-]\d\d:\d\d)$";
        Regex::new(pattern).expect("the pattern is valid")
    });
    if !SYNTAX.is_match(text) {
        return None;
    }
    if text.ends_with('Z') {
        return Some(text.to_owned());
    }
    Some(text.parse::<jiff::Timestamp>().ok()?.to_string())
}
