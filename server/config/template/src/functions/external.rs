//! The functions whose results come from outside the template: variables, partials and UUIDs.

use super::ParameterType::Text;
use super::{FunctionCall, TemplateFunction};
use crate::budget::BoundedString;
use crate::error::Result;
use crate::value::Value;

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::new("env", &[Text], |call| {
        Ok(call.context.read_variable(call.text(0))?.into())
    })
    .without_derived_secrets(),
    TemplateFunction::new("expandenv", &[Text], expand_variables),
    TemplateFunction::new("include", &[Text], |call| {
        Ok(call.context.read_partial(call.text(0))?.into())
    })
    .without_derived_secrets(),
    TemplateFunction::new("uuidv4", &[], |_| {
        Ok(uuid::Uuid::new_v4().to_string().into())
    }),
];

/// Go's `os.ExpandEnv`: replaces `$NAME` and `${NAME}`.
fn expand_variables(call: &mut FunctionCall) -> Result<Value> {
    let mut output = BoundedString::default();
    let mut rest = call.text(0);
    while let Some((text, reference)) = rest.split_once('$') {
        call.budget().check_time()?;
        output.push_str(text)?;
        let (name, length) = parse_reference(reference);
        if length == 0 {
            output.push('$')?;
        } else if !name.is_empty() {
            output.push_str(&call.context.read_variable(name)?)?;
        }
        rest = &reference[length..];
    }
    output.push_str(rest)?;
    Ok(output.into())
}

/// The name after a `$`, and the number of bytes that the reference occupies.
fn parse_reference(text: &str) -> (&str, usize) {
    if let Some(braced) = text.strip_prefix('{') {
        return braced
            .split_once('}')
            .map_or(("", 1), |(name, _)| (name, name.len() + 2));
    }
    // As in a shell, a digit or a special character such as `*` is a one-character variable name.
    let length = if text.starts_with(|c: char| c.is_ascii_digit() || "*#$@!?-".contains(c)) {
        1
    } else {
        let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        end.unwrap_or(text.len())
    };
    (&text[..length], length)
}
