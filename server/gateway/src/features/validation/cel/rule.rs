//! A compiled expression whose loops can be interrupted. Nested comprehensions take time quadratic or worse in their input.

use cel::common::ast::IdedExpr;
use cel::{Context, ResolveResult, Value};

use super::{CEL_ENV, TYPE_NAMES, conversions};
use crate::base::interrupt;

/// The values of variables, by name.
pub(super) type VariableBindings = Vec<(&'static str, Value)>;

pub(super) struct CelRule {
    expression: IdedExpr,
    variables: Vec<&'static str>,
}

/// Fails if the expression cannot be read, or names a variable other than these.
pub(super) fn compile(source: &str, variables: &[&str]) -> Result<IdedExpr, String> {
    let program = CEL_ENV
        .parser()
        .enable_ident_escape_syntax(true)
        .parse(source);
    let program = program.map_err(|errors| format!("the expression cannot be read: {errors}"))?;
    // A variable that a macro binds is one of the macro's leading arguments: `roles.exists(r, r == "a")`.
    let compact: String = source.split_whitespace().collect();
    let is_bound = |name: &str| {
        let binds = [format!("({name},"), format!(",{name},")];
        binds.iter().any(|it| compact.contains(it))
    };
    let references = program.references();
    let mut unknown = references.variables().into_iter();
    let unknown = unknown
        .find(|name| !variables.contains(name) && !TYPE_NAMES.contains(name) && !is_bound(name));
    match unknown {
        Some(name) => Err(format!(
            "{name:?} is not a known variable; use one of {}",
            variables.join(", ")
        )),
        None => Ok(program),
    }
}

impl CelRule {
    pub fn new(program: &IdedExpr, variables: &[&'static str]) -> Self {
        let references = program.references();
        let variables = variables.iter().copied();
        let mut expression = program.clone();
        conversions::rewrite(&mut expression);
        Self {
            expression,
            variables: variables.filter(|it| references.has_variable(it)).collect(),
        }
    }

    pub fn reads(&self, variable: &str) -> bool {
        self.variables.contains(&variable)
    }

    pub fn evaluate(&self, bindings: &VariableBindings) -> ResolveResult {
        let mut context = Context::with_env(CEL_ENV.clone());
        context.set_interrupt(&checkpoint);
        for (name, value) in bindings.iter().filter(|it| self.reads(it.0)) {
            context.add_variable_from_value(*name, value.clone());
        }
        context.resolve(&self.expression)
    }
}

/// An interrupt unwinds from here, so the interpreter never has to stop by itself.
fn checkpoint() -> bool {
    interrupt::checkpoint();
    false
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::base::interrupt::InterruptTrigger;

    #[test]
    fn every_kind_of_loop_keeps_its_result_and_can_be_interrupted() {
        let bindings = vec![("JWT", (0..200).collect::<Vec<i64>>().into())];
        for source in [
            "JWT.all(x, x >= 0)",
            "JWT.exists(x, 199 / x == 1)",
            "JWT.exists_one(x, x == 7)",
            "JWT.map(x, x * 2)[3] == 6",
            "JWT.map(x, x > 197, x) == [198, 199]",
            "JWT.filter(x, x < 2).size() == 2",
            "[JWT].all(l, {'a': [l.all(x, x < 200)]}.a[0])",
        ] {
            let rule = CelRule::new(&compile(source, &["JWT"]).unwrap(), &["JWT"]);
            assert_eq!(rule.evaluate(&bindings), Ok(true.into()), "{source}");
            let overdue = InterruptTrigger::Deadline(Instant::now());
            assert_eq!(
                interrupt::run(overdue, || rule.evaluate(&bindings)),
                None,
                "{source}"
            );
        }
    }

    #[test]
    fn conversions_and_tests_for_members_decide_as_in_krakend() {
        for (source, expected) in [
            ("duration('20m400d') < duration('1h')", None),
            ("duration('1e3s') > duration('+1µs')", None),
            ("duration('1.5h') > duration('+1µs')", Some(true)),
            (
                "timestamp('2026-03-02T01:00:00+10:00').getDayOfWeek() == 0",
                Some(true),
            ),
            ("timestamp('2026-03-02 01:00:00Z') > timestamp(0)", None),
            ("double('1e999') > 1.0", None),
            ("uint('+5') == 5u", None),
            ("bool('T') && uint(5) == 5u", Some(true)),
            ("has({'a': null}.a.b)", Some(false)),
            ("has({'a': {'x-b': 1}}.a.`x-b`)", Some(true)),
            ("has({'a': [1]}.a.b)", None),
            ("has({'a': {}}.a.b) || has({'a': 1}.a.b)", Some(false)),
            ("has({'a': 1}.c.b)", None),
        ] {
            let rule = CelRule::new(&compile(source, &[]).unwrap(), &[]);
            let result = rule.evaluate(&Vec::new());
            assert_eq!(result.ok(), expected.map(Value::Bool), "{source}");
        }
    }
}
