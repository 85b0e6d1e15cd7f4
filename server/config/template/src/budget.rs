//! Bounds on the time, depth and memory of one rendering.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::TemplateErrorKind;
use crate::error::Result;

/// The maximum nesting of template calls, blocks and parentheses during execution. Together with `MAX_VALUE_DEPTH`, this keeps an
/// unoptimised build well within a stack of 2 MiB.
pub(crate) const MAX_CALL_DEPTH: usize = 400;
/// The maximum depth of nested lists and dictionaries that a function descends into.
const MAX_VALUE_DEPTH: usize = 200;
const MAX_STRING_BYTES: usize = 16 << 20;
/// The maximum total size of one call's string arguments. It is bounded because the time limit is not checked between arguments.
const MAX_ARGUMENT_BYTES: usize = 4 * MAX_STRING_BYTES;
/// The maximum number of items in one list.
const MAX_ITEMS: usize = 1_000_000;
/// The maximum total size of all values that a rendering creates, including those already freed.
const MAX_ALLOCATED_BYTES: usize = 256 << 20;

/// The time and memory that a rendering has left.
pub(crate) struct RenderBudget {
    started: Instant,
    timeout: Duration,
    allocated_bytes: Cell<usize>,
}

impl RenderBudget {
    pub fn new(timeout: Duration) -> Self {
        Self {
            started: Instant::now(),
            timeout,
            allocated_bytes: Cell::new(0),
        }
    }

    pub fn check_time(&self) -> Result<()> {
        if self.started.elapsed() > self.timeout {
            return Err(TemplateErrorKind::Limit(format!(
                "rendering exceeds the time limit of {:?}; look for a long loop",
                self.timeout
            )));
        }
        Ok(())
    }

    /// Guards one step of a recursion over a value, and returns the depth of the value's children.
    ///
    /// The time check matters because shared values can make a small structure exponentially
    /// large to traverse.
    pub fn descend(&self, depth: usize) -> Result<usize> {
        if depth > MAX_VALUE_DEPTH {
            return Err(TemplateErrorKind::Limit(format!(
                "a value exceeds the depth limit of {MAX_VALUE_DEPTH} levels; look for a dictionary that contains itself"
            )));
        }
        self.check_time()?;
        Ok(depth + 1)
    }

    pub fn allocate(&self, bytes: usize) -> Result<()> {
        let total = self.allocated_bytes.get().saturating_add(bytes);
        self.allocated_bytes.set(total);
        if total > MAX_ALLOCATED_BYTES {
            return Err(TemplateErrorKind::Limit(format!(
                "rendering exceeds the allocation limit of {} MiB; look for a loop that builds large values",
                MAX_ALLOCATED_BYTES >> 20
            )));
        }
        Ok(())
    }
}

pub(crate) fn check_string_size(bytes: usize) -> Result<()> {
    if bytes > MAX_STRING_BYTES {
        return Err(TemplateErrorKind::Limit(format!(
            "a string exceeds the size limit of {} MiB",
            MAX_STRING_BYTES >> 20
        )));
    }
    Ok(())
}

pub(crate) fn check_argument_size(bytes: usize) -> Result<()> {
    if bytes > MAX_ARGUMENT_BYTES {
        return Err(TemplateErrorKind::Limit(format!(
            "the arguments of a function exceed the size limit of {} MiB",
            MAX_ARGUMENT_BYTES >> 20
        )));
    }
    Ok(())
}

pub(crate) fn check_item_count(count: usize) -> Result<()> {
    if count > MAX_ITEMS {
        return Err(TemplateErrorKind::Limit(format!(
            "a list exceeds the size limit of {MAX_ITEMS} items"
        )));
    }
    Ok(())
}

/// Collects items, and stops at the size limit of a list.
pub(crate) fn collect_items<T>(items: impl Iterator<Item = T>) -> Result<Vec<T>> {
    let items: Vec<T> = items.take(MAX_ITEMS + 1).collect();
    check_item_count(items.len())?;
    Ok(items)
}

/// A string under construction that cannot outgrow the size limit.
#[derive(Default)]
pub(crate) struct BoundedString(String);

impl BoundedString {
    pub fn push_str(&mut self, text: &str) -> Result<()> {
        check_string_size(self.0.len() + text.len())?;
        self.0.push_str(text);
        Ok(())
    }

    pub fn push(&mut self, c: char) -> Result<()> {
        self.push_str(c.encode_utf8(&mut [0; 4]))
    }

    pub fn push_repeated(&mut self, text: &str, count: usize) -> Result<()> {
        check_string_size(text.len().saturating_mul(count))?;
        self.push_str(&text.repeat(count))
    }

    pub fn into_string(self) -> String {
        self.0
    }
}
