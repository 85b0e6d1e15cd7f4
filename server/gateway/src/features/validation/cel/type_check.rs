//! Checks a rule's types against KrakenD's declarations. KrakenD skips a rule that fails this check,
//! and the `cel` crate has none.

use cel::common::ast::operators::{
    ADD, DIVIDE, GREATER, GREATER_EQUALS, IN, INDEX, LESS, LESS_EQUALS, MODULO, MULTIPLY, NEGATE,
    SUBSTRACT,
};
use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, LiteralValue};

use super::TYPE_NAMES;
use super::types::{CelType, DYNAMIC, ValueSource, call_result};
use crate::features::go_names;

/// Why a rule cannot decide as its author means.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RuleTypeError {
    #[error("KrakenD skips this rule, and the embedded gateway always decides it alike: {0}")]
    Mismatch(String),
    #[error(
        "this rule rejects every request, because its result is of type {0}; write a condition"
    )]
    NoCondition(String),
    #[error(
        "{variable} never has {written:?}, so this rule always decides alike; write {expected:?}"
    )]
    Capitalization {
        variable: String,
        written: String,
        expected: String,
    },
}

/// A rule's reliance on whole numbers in data. KrakenD has a response's numbers as strings, and a
/// token's as doubles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IntegerUse {
    Response,
    Token,
    /// A claim meets an integer that a double cannot hold.
    LargeToken,
}

/// Returns the rule's use of integers, if it has one.
pub(super) fn check_types(rule: &IdedExpr) -> Result<Option<IntegerUse>, RuleTypeError> {
    let mut checker = TypeChecker::default();
    let result = checker.type_of(rule)?;
    if result.unify(&CelType::Bool).is_none() {
        return Err(RuleTypeError::NoCondition(result.to_string()));
    }
    let references = rule.references();
    let names = |types: &[&str]| types.iter().any(|name| references.has_variable(name));
    if references.has_variable("resp_data") && names(&["int", "uint", "double"]) {
        return Ok(Some(IntegerUse::Response));
    }
    if references.has_variable("JWT") && checker.has_large_integer {
        return Ok(Some(IntegerUse::LargeToken));
    }
    if references.has_variable("JWT") && names(&["int", "uint"]) {
        return Ok(Some(IntegerUse::Token));
    }
    Ok(checker.integer_use)
}

/// A header, query parameter or path parameter that a rule names.
#[derive(Debug, PartialEq, Eq)]
pub struct NamedInput {
    pub variable: String,
    pub key: String,
}

/// Lists the inputs of a rule whose types are right.
pub(super) fn named_inputs(rule: &IdedExpr) -> Vec<NamedInput> {
    let mut checker = TypeChecker::default();
    match checker.type_of(rule) {
        Ok(_) => checker.inputs,
        Err(_) => Vec::new(),
    }
}

#[derive(Default)]
struct TypeChecker<'r> {
    inputs: Vec<NamedInput>,
    /// The variables of the enclosing macros, innermost last.
    bound: Vec<(&'r str, CelType)>,
    integer_use: Option<IntegerUse>,
    has_large_integer: bool,
}

impl<'r> TypeChecker<'r> {
    fn type_of(&mut self, expression: &'r IdedExpr) -> Result<CelType, RuleTypeError> {
        match &expression.expr {
            Expr::Literal(literal) => {
                self.has_large_integer |= exceeds_double(literal);
                Ok(literal_type(literal))
            }
            Expr::Ident(name) => self.variable_type(name),
            Expr::Call(call) => self.call_type(call),
            Expr::Comprehension(comprehension) => self.comprehension_type(comprehension),
            Expr::List(list) => Ok(CelType::list(self.common_type(&list.elements)?)),
            Expr::Map(map) => {
                let entries = map.entries.iter().filter_map(|entry| match &entry.expr {
                    EntryExpr::MapEntry(entry) => Some(entry),
                    EntryExpr::StructField(_) => None,
                });
                let keys = self.common_type(entries.clone().map(|entry| &entry.key))?;
                let values = self.common_type(entries.map(|entry| &entry.value))?;
                Ok(CelType::map(keys, values))
            }
            Expr::Select(select) => {
                self.read_key(&select.operand, &select.field)?;
                let member = match self.type_of(&select.operand)? {
                    CelType::Map(_, value) => *value,
                    open if open.is_open() => open,
                    other => {
                        return Err(RuleTypeError::Mismatch(format!(
                            "{} is of type {other}, which has no member {:?}",
                            spelling(&select.operand),
                            select.field
                        )));
                    }
                };
                Ok(if select.test { CelType::Bool } else { member })
            }
            Expr::Struct(_) | Expr::Unspecified => Ok(DYNAMIC),
        }
    }

    fn read_key(&mut self, map: &IdedExpr, key: &str) -> Result<(), RuleTypeError> {
        if let Expr::Ident(variable) = &map.expr {
            self.inputs.push(NamedInput {
                variable: variable.clone(),
                key: key.to_owned(),
            });
        }
        check_key(map, key)
    }

    fn variable_type(&self, name: &str) -> Result<CelType, RuleTypeError> {
        let by_name = |value| CelType::map(CelType::Text, value);
        if let Some((_, bound)) = self.bound.iter().rfind(|(own, _)| *own == name) {
            return Ok(bound.clone());
        }
        Ok(match name {
            "now" | "req_method" | "req_path" => CelType::Text,
            "req_params" => by_name(CelType::Text),
            "req_headers" | "req_querystring" | "resp_metadata_headers" => {
                by_name(CelType::list(CelType::Text))
            }
            "resp_completed" => CelType::Bool,
            "resp_metadata_status" => CelType::Int,
            "resp_data" => by_name(CelType::Dynamic(ValueSource::Response)),
            "JWT" => by_name(CelType::Dynamic(ValueSource::Token)),
            name if TYPE_NAMES.contains(&name) => CelType::Type,
            name => {
                let reason = format!("{name:?} is used outside the macro that binds it");
                return Err(RuleTypeError::Mismatch(reason));
            }
        })
    }

    /// The type of a list's items. They may differ, unlike the operands of a call.
    fn common_type(
        &mut self,
        items: impl IntoIterator<Item = &'r IdedExpr>,
    ) -> Result<CelType, RuleTypeError> {
        let mut common = CelType::Unbound;
        for item in items {
            common = common.unify(&self.type_of(item)?).unwrap_or(DYNAMIC);
        }
        Ok(common)
    }

    fn comprehension_type(
        &mut self,
        comprehension: &'r ComprehensionExpr,
    ) -> Result<CelType, RuleTypeError> {
        let range = self.type_of(&comprehension.iter_range)?;
        let Some(element) = range.element() else {
            let name = spelling(&comprehension.iter_range);
            let reason = format!("{name} is of type {range}, and a macro needs a list or a map");
            return Err(RuleTypeError::Mismatch(reason));
        };
        let initial = self.type_of(&comprehension.accu_init)?;
        let outer_count = self.bound.len();
        self.bound.push((&comprehension.accu_var, initial));
        self.bound.push((&comprehension.iter_var, element));
        let accumulated = self.type_of(&comprehension.loop_step)?;
        self.bound.truncate(outer_count);
        self.bound.push((&comprehension.accu_var, accumulated));
        let result = self.type_of(&comprehension.result);
        self.bound.truncate(outer_count);
        result
    }

    fn call_type(&mut self, call: &'r CallExpr) -> Result<CelType, RuleTypeError> {
        let name = call.func_name.as_str();
        let operands = Vec::from_iter(call.target.as_deref().into_iter().chain(&call.args));
        if let (INDEX, [map, key]) | (IN, [key, map]) = (name, &operands[..])
            && let Expr::Literal(LiteralValue::String(key)) = &key.expr
        {
            self.read_key(map, key.inner())?;
        }
        let types = operands.iter().map(|operand| self.type_of(operand));
        let types = types.collect::<Result<Vec<_>, _>>()?;
        self.integer_use = self.integer_use.or(integer_use(name, &types));
        call_result(name, call.target.is_some(), &types)
            .ok_or_else(|| RuleTypeError::Mismatch(describe_mismatch(name, &operands, &types)))
    }
}

fn exceeds_double(literal: &LiteralValue) -> bool {
    let magnitude = match literal {
        LiteralValue::Int(number) => number.inner().unsigned_abs(),
        LiteralValue::UInt(number) => *number.inner(),
        _ => return false,
    };
    magnitude >= 1 << f64::MANTISSA_DIGITS
}

fn literal_type(literal: &LiteralValue) -> CelType {
    match literal {
        LiteralValue::Boolean(_) => CelType::Bool,
        LiteralValue::Bytes(_) => CelType::Bytes,
        LiteralValue::Double(_) => CelType::Double,
        LiteralValue::Int(_) => CelType::Int,
        LiteralValue::Null => CelType::Null,
        LiteralValue::String(_) => CelType::Text,
        LiteralValue::UInt(_) => CelType::Uint,
    }
}

/// The names of headers and parameters have one spelling.
fn check_key(map: &IdedExpr, key: &str) -> Result<(), RuleTypeError> {
    let Expr::Ident(variable) = &map.expr else {
        return Ok(());
    };
    let expected = match variable.as_str() {
        "req_headers" | "resp_metadata_headers" => go_names::header(key),
        "req_params" => go_names::param(key),
        _ => return Ok(()),
    };
    if expected == key {
        return Ok(());
    }
    Err(RuleTypeError::Capitalization {
        variable: variable.clone(),
        written: key.to_owned(),
        expected,
    })
}

fn integer_use(name: &str, operands: &[CelType]) -> Option<IntegerUse> {
    let is_arithmetic = [ADD, SUBSTRACT, MULTIPLY, DIVIDE, MODULO, NEGATE].contains(&name);
    let is_ordering = [LESS, LESS_EQUALS, GREATER, GREATER_EQUALS].contains(&name);
    if let (INDEX, [container, index]) = (name, operands) {
        return match (container, index) {
            (CelType::List(_), CelType::Dynamic(ValueSource::Response)) => {
                Some(IntegerUse::Response)
            }
            _ => None,
        };
    }
    let values = || operands.iter().map(CelType::innermost);
    let has = |source| values().any(|value| *value == CelType::Dynamic(source));
    // The container of `in` may be a whole response, whose keys are strings.
    let meets_number = values().any(CelType::is_number);
    let are_all_open = operands.iter().all(CelType::is_open);
    if has(ValueSource::Response)
        && (meets_number || (are_all_open && (is_arithmetic || is_ordering)))
    {
        return Some(IntegerUse::Response);
    }
    let meets_integer = operands
        .iter()
        .any(|operand| matches!(operand, CelType::Int | CelType::Uint));
    let needs_integer =
        (is_arithmetic && meets_integer) || [MODULO, "timestamp", "string"].contains(&name);
    (has(ValueSource::Token) && needs_integer).then_some(IntegerUse::Token)
}

fn describe_mismatch(name: &str, operands: &[&IdedExpr], types: &[CelType]) -> String {
    let operator = name.trim_matches(['_', '@']);
    let listed = Vec::from_iter(types.iter().map(ToString::to_string)).join(" and ");
    let mismatch = format!("`{operator}` does not take {listed}");
    let find = |wanted: &dyn Fn(&CelType) -> bool| {
        let index = types.iter().position(wanted)?;
        Some(spelling(operands[index]))
    };
    let has_number = types.iter().any(|own| own.innermost().is_number());
    let advice = if let Some(value) = find(&|own| *own != CelType::Null)
        && types.contains(&CelType::Null)
    {
        format!("{value} is never null; test for a missing one with `'Name' in …`")
    } else if let Some(list) = find(&|own| *own == CelType::list(CelType::Text))
        && list.starts_with("re")
    {
        // A client can repeat a header or a parameter, so the first value proves nothing.
        let value = if has_number { "int(value)" } else { "value" };
        format!("{list} is a list, so write {list}.all(value, {value} …)")
    } else if let Some(text) = find(&|own| *own == CelType::Text)
        && has_number
    {
        format!("convert the string, as in int({text})")
    } else if types.iter().all(CelType::is_number) {
        "convert one of them with int() or double()".to_owned()
    } else {
        return mismatch;
    };
    format!("{mismatch}; {advice}")
}

/// Renders a variable with the members that are selected from it. Other text may be a secret.
fn spelling(expression: &IdedExpr) -> String {
    match &expression.expr {
        Expr::Ident(name) => name.clone(),
        Expr::Select(select) => format!("{}.{}", spelling(&select.operand), select.field),
        Expr::Call(call) if call.func_name == INDEX && call.args.len() == 2 => {
            let key = match &call.args[1].expr {
                Expr::Literal(LiteralValue::String(key)) => format!("'{}'", key.inner()),
                Expr::Literal(LiteralValue::Int(index)) => index.inner().to_string(),
                _ => "…".to_owned(),
            };
            format!("{}[{key}]", spelling(&call.args[0]))
        }
        _ => "…".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{VARIABLES, rule::compile};
    use super::*;

    fn check(source: &str) -> Result<Option<IntegerUse>, RuleTypeError> {
        check_types(&compile(source, &VARIABLES).unwrap())
    }

    #[test]
    fn a_rule_that_cannot_decide_is_reported_with_the_correct_spelling() {
        for (source, advice) in [
            (
                "req_headers['X-Plan'] != 'free'",
                "write req_headers['X-Plan'].all(value, value",
            ),
            (
                "req_querystring.key in ['a']",
                "write req_querystring.key.all(",
            ),
            (
                "req_headers['X-A'].startsWith('s')",
                "write req_headers['X-A'].all(",
            ),
            ("req_querystring.n < 5", "all(value, int(value)"),
            ("req_params.Id < 100", "int(req_params.Id)"),
            ("req_headers['X-A'] != null", "is never null"),
            ("resp_metadata_status == 200.0", "int() or double()"),
            ("!('x-plan' in req_headers)", r#"write "X-Plan""#),
            ("!has(req_params.id)", r#"write "Id""#),
            ("req_method", "write a condition"),
            (
                "req_headers.map(h, size(h))[0] == 'a'",
                "does not take int and string",
            ),
        ] {
            let message = check(source).expect_err(source).to_string();
            assert!(message.contains(advice), "{source}: {message}");
        }
    }

    #[test]
    fn a_use_of_data_as_integers_is_recognised() {
        for (source, expected) in [
            ("resp_data.level != 3", Some(IntegerUse::Response)),
            (
                "resp_data.items.all(item, item.price > 0.5)",
                Some(IntegerUse::Response),
            ),
            (
                "resp_data.used < resp_data.limit",
                Some(IntegerUse::Response),
            ),
            ("7 in resp_data.ids", Some(IntegerUse::Response)),
            ("type(resp_data.id) == int", Some(IntegerUse::Response)),
            ("JWT.level + 1 > 2", Some(IntegerUse::Token)),
            (
                "timestamp(JWT.exp) > timestamp(now)",
                Some(IntegerUse::Token),
            ),
            (
                "int(resp_data.items[0].level) > 3 && size(resp_data) > 0",
                None,
            ),
            ("string(JWT.uid) != '12345678'", Some(IntegerUse::Token)),
            ("string(int(JWT.uid)) != '12345678'", None),
            ("int(JWT.uid) != 9007199254740991", None),
            (
                "int(JWT.uid) in [1, 9007199254740993]",
                Some(IntegerUse::LargeToken),
            ),
            ("resp_data.level != '3'", None),
            ("JWT.level > 2 && JWT.level * 1.5 < 9.0", None),
        ] {
            assert_eq!(check(source), Ok(expected), "{source}");
        }
    }
}
