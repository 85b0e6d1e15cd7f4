//! A compiled expression whose loops can be interrupted. Nested comprehensions take time quadratic or worse in their input.

use std::mem::take;

use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, operators};
use cel::common::types::CelBool;
use cel::common::value::CowVal;
use cel::context::VariableResolver;
use cel::{Context, Program, ResolveResult, Value};

use super::{CEL_ENV, TYPE_NAMES};
use crate::base::interrupt;

/// A variable that is always true, and that no source text can name.
const CHECKPOINT: &str = "@checkpoint";

/// The values of variables, by name.
pub(super) type VariableBindings = Vec<(&'static str, Value)>;

pub(super) struct CelRule {
    expression: IdedExpr,
    variables: Vec<&'static str>,
}

/// Fails if the expression cannot be read, or names a variable other than these.
pub(super) fn compile(source: &str, variables: &[&str]) -> Result<Program, String> {
    let program = CEL_ENV.compile(source);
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
    pub fn new(program: &Program, variables: &[&'static str]) -> Self {
        let references = program.references();
        let variables = variables.iter().copied();
        let mut expression = program.expression().clone();
        add_checkpoints(&mut expression);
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
        context.set_variable_resolver(&CheckpointResolver);
        for (name, value) in bindings.iter().filter(|it| self.reads(it.0)) {
            context.add_variable_from_value(*name, value.clone());
        }
        context.resolve(&self.expression)
    }
}

struct CheckpointResolver;

impl VariableResolver for CheckpointResolver {
    fn resolve<'b>(&'b self, variable: &str) -> Option<CowVal<'b, 'b>> {
        (variable == CHECKPOINT).then(|| {
            interrupt::checkpoint();
            CowVal::owned(CelBool::from(true))
        })
    }
}

fn add_checkpoints(expression: &mut IdedExpr) {
    match &mut expression.expr {
        Expr::Call(call) => {
            let target = call.target.as_deref_mut().into_iter();
            target.chain(&mut call.args).for_each(add_checkpoints);
        }
        Expr::List(list) => list.elements.iter_mut().for_each(add_checkpoints),
        Expr::Select(select) => add_checkpoints(&mut select.operand),
        Expr::Map(map) => {
            for entry in &mut map.entries {
                if let EntryExpr::MapEntry(entry) = &mut entry.expr {
                    add_checkpoints(&mut entry.key);
                    add_checkpoints(&mut entry.value);
                }
            }
        }
        Expr::Comprehension(comprehension) => {
            add_checkpoints(&mut comprehension.iter_range);
            add_checkpoints(&mut comprehension.loop_step);
            add_checkpoint_to_loop(comprehension);
        }
        _ => {}
    }
}

/// The interpreter builds the lists of `map` and `filter` in linear time only if their loop condition is a literal, so these get
/// the checkpoint in their step.
fn add_checkpoint_to_loop(comprehension: &mut ComprehensionExpr) {
    let guard = |condition: &mut IdedExpr| {
        *condition = call(
            operators::LOGICAL_AND,
            [variable(CHECKPOINT), take(condition)],
        );
    };
    let step = &mut comprehension.loop_step;
    if !matches!(comprehension.loop_cond.expr, Expr::Literal(_)) {
        guard(&mut comprehension.loop_cond);
    } else if let Expr::Call(conditional) = &mut step.expr
        && conditional.func_name == operators::CONDITIONAL
        && let Some(condition) = conditional.args.first_mut()
    {
        guard(condition);
    } else {
        let unchanged = variable(&comprehension.accu_var);
        *step = call(
            operators::CONDITIONAL,
            [variable(CHECKPOINT), take(step), unchanged],
        );
    }
}

fn variable(name: &str) -> IdedExpr {
    let expr = Expr::Ident(name.to_owned());
    IdedExpr { id: 0, expr }
}

fn call(operator: &str, arguments: impl Into<Vec<IdedExpr>>) -> IdedExpr {
    let expr = Expr::Call(CallExpr {
        func_name: operator.to_owned(),
        target: None,
        args: arguments.into(),
    });
    IdedExpr { id: 0, expr }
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
            let rule = CelRule::new(&CEL_ENV.compile(source).unwrap(), &["JWT"]);
            assert_eq!(rule.evaluate(&bindings), Ok(true.into()), "{source}");
            let overdue = InterruptTrigger::Deadline(Instant::now());
            assert_eq!(
                interrupt::run(overdue, || rule.evaluate(&bindings)),
                None,
                "{source}"
            );
        }
    }
}
