//! Secrets that this process knows to the letter. A gateway quotes its configuration in errors, and nobody can tell where.

use std::borrow::Cow;
use std::io::{self, Write};
use std::sync::{PoisonError, RwLock};

/// Shorter ones would be found in every line.
const SHORTEST: usize = 4;
/// Those of earlier versions are kept, too: an old gateway may still speak.
const MAX_KNOWN: usize = 2_000;

/// Each with what stands for it, the oldest first.
static KNOWN: RwLock<Vec<(String, String)>> = RwLock::new(Vec::new());

/// From here on `instead` is written wherever `secret` would be, also where it is escaped as in JSON.
pub fn hide(secret: &str, instead: &str) {
    let quoted = format!("{secret:?}");
    let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
    for form in [secret, &quoted[1..quoted.len() - 1]] {
        if secret.len() >= SHORTEST {
            known.retain(|it| it.0 != form);
            known.push((form.into(), instead.into()));
        }
    }
    let surplus = known.len().saturating_sub(MAX_KNOWN);
    known.drain(..surplus);
}

/// The text without them.
pub fn hidden(text: &str) -> Cow<'_, str> {
    let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner);
    let mut found: Vec<_> = known.iter().filter(|it| text.contains(&it.0)).collect();
    // One may be a part of another.
    found.sort_by_key(|it| std::cmp::Reverse(it.0.len()));
    let found = found.into_iter();
    found.fold(text.into(), |text, (secret, instead)| {
        text.replace(secret, instead).into()
    })
}

/// Standard error without them. Each line comes in one write.
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(hidden(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_secret_is_hidden_whole_and_also_where_it_is_escaped() {
        hide("tr0ub", "${secret:A}");
        hide("tr0ub\"4dor", "${secret:B}");
        hide("on", "${secret:C}");
        assert_eq!(
            hidden(r#"on tr0ub"4dor "tr0ub\"4dor" tr0ub"#),
            r#"on ${secret:B} "${secret:B}" ${secret:A}"#
        );
    }
}
