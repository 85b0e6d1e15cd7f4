//! Finds the variables that must be set on a node although the preview has no placeholder for them, by rendering with test values.

use krakend_document::missing_protections;
use serde_json::Value;

/// Values that survive conversion to a number or from JSON, and that no template is likely to contain.
const PROBE: &str = "73019";
const OTHER_PROBE: &str = "84620";

/// The preview of a template, and the means to render it with one variable changed.
pub(crate) struct Probe<'p> {
    /// The preview as it was rendered.
    pub text: &'p str,
    pub document: &'p Value,
    /// Whether the preview treats placeholders as unset variables, and so shows the template's defaults.
    pub shows_defaults: bool,
    pub render_with: &'p dyn Fn(&str, &str) -> Option<String>,
    pub parse: &'p dyn Fn(&str) -> Option<Value>,
}

impl Probe<'_> {
    /// Whether the template gives the same text twice. Otherwise a changed text says nothing about a variable.
    pub fn is_repeatable(&self) -> bool {
        (self.render_with)("", "").as_deref() == Some(self.text)
    }

    /// Whether leaving the variable unset would silently drop a protection.
    pub fn enables_protection(&self, name: &str) -> bool {
        let document = (self.render_with)(name, PROBE).and_then(|text| (self.parse)(&text));
        document.is_some_and(|it| !missing_protections(&it, self.document).is_empty())
    }

    /// Whether the variable's value reaches the text in another form. After `b64enc` or `trunc` the text changes when the variable
    /// is empty instead; after `int` or `fromJson` it has a zero value where a number would stand.
    pub fn is_transformed(&self, name: &str) -> bool {
        let probed = (self.render_with)(name, PROBE);
        if !self.shows_defaults {
            return probed != (self.render_with)(name, OTHER_PROBE);
        }
        (self.render_with)(name, "").as_deref() != Some(self.text)
            || probed.is_some_and(|it| has_zero_for_probe(self.text, &it))
    }
}

/// Whether `text` is `probed` with `0` or `null` in place of each [`PROBE`]. Any other difference is a default or a branch.
fn has_zero_for_probe(text: &str, probed: &str) -> bool {
    let mut pieces = probed.split(PROBE);
    let start = text.strip_prefix(pieces.next().unwrap_or_default());
    let rest = pieces.fold(start, |rest, piece| {
        let mut zeros = ["0", "null"].into_iter();
        zeros.find_map(|zero| rest?.strip_prefix(zero)?.strip_prefix(piece))
    });
    text != probed && rest == Some("")
}
