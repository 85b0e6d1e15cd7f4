//! An expression over one text, which selects a tier of rate limits.

use std::time::{Duration, Instant};

use super::rule::{CelRule, compile};
use crate::base::interrupt::{self, InterruptTrigger};

const VARIABLE: &str = "value";
/// It runs on the thread that serves requests. Only a loop can take longer, and then it does not match.
const MAX_DURATION: Duration = Duration::from_millis(20);

pub struct CelTextRule(CelRule);

impl CelTextRule {
    /// Fails with the reason why the expression is unusable.
    pub fn compile(source: &str) -> Result<Self, String> {
        let rule = Self(CelRule::new(&compile(source, &[VARIABLE])?, &[VARIABLE]));
        match rule.0.evaluate(&vec![(VARIABLE, "".into())]) {
            Err(cel::ExecutionError::UndeclaredReference(name)) => Err(format!(
                "the policy uses {name:?}, but only \"value\" and CEL's standard functions exist"
            )),
            Ok(cel::Value::Bool(_)) | Err(_) => Ok(rule),
            Ok(_) => {
                Err("the policy must be a condition, such as \"value.startsWith('gold')\"".into())
            }
        }
    }

    pub fn matches(&self, text: &str) -> bool {
        let deadline = InterruptTrigger::Deadline(Instant::now() + MAX_DURATION);
        let result = interrupt::run(deadline, || self.0.evaluate(&vec![(VARIABLE, text.into())]));
        matches!(result, Some(Ok(cel::Value::Bool(true))))
    }
}
