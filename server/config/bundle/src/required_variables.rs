//! Finds the variables that must be set on a node although the preview has no placeholder for them, by rendering with test values.

use std::collections::{BTreeMap, BTreeSet};

use krakend_document::{bypassed_protections, missing_protections};
use serde_json::Value;

use crate::FlexibleConfig;

/// Values that survive conversion to a number or from JSON, and that no template is likely to contain.
const PROBE: &str = "73019";
const OTHER_PROBE: &str = "84620";

/// Each probed variable costs at least three more renderings. Variables beyond this limit are treated as required without
/// probing.
const MAX_PROBED_VARIABLES: usize = 256;
/// Bounds the renderings in which several variables are set together.
const MAX_COMBINATIONS: usize = 256;
/// Bounds the total output of the renderings that try words from the settings and from unrelated calls.
const MAX_GUESSED_BYTES: usize = 32 << 20;
/// Longer strings in the settings are assumed not to name a stage or a switch, and are not tried as values.
const MAX_WORD_BYTES: usize = 40;

/// Values by variable name.
pub(crate) type VariableAssignment<'a> = BTreeMap<&'a str, &'a str>;

/// The preview of a template, and the means to render it with some variables changed.
pub(crate) struct RequiredVariableProbe<'p> {
    pub flexible: &'p FlexibleConfig,
    /// The preview as it was rendered.
    pub text: &'p str,
    pub document: &'p Value,
    /// Whether the preview treats placeholders as unset variables, and so shows the template's defaults.
    pub shows_defaults: bool,
    pub render: &'p dyn Fn(&VariableAssignment<'_>) -> Option<String>,
    pub parse: &'p dyn Fn(&str) -> Option<Value>,
}

impl RequiredVariableProbe<'_> {
    /// The `candidates` that would silently change a value or drop a protection if they were unset.
    pub fn required(&self, candidates: &[&str]) -> BTreeSet<String> {
        let (probed, untested) = candidates.split_at(candidates.len().min(MAX_PROBED_VARIABLES));
        let compared = self.flexible.compared_values();
        let values_of = |name: &str| -> Vec<&str> {
            let literals = compared.by_variable.get(name).into_iter().flatten();
            literals.map(String::as_str).chain([PROBE]).collect()
        };
        let mut guesses = self.guesses(compared.literals.iter().map(String::as_str));
        let max_guesses = MAX_GUESSED_BYTES / (self.text.len() * probed.len()).max(1);
        let is_exhaustive = guesses.len() <= max_guesses;
        guesses.truncate(max_guesses);
        // If the template does not render deterministically, a changed output cannot be attributed to a variable.
        let is_repeatable = (self.render)(&VariableAssignment::new()).as_deref() == Some(self.text);
        let mut required: BTreeSet<&str> = untested.iter().copied().collect();
        for &name in probed {
            let mut values = values_of(name).into_iter().chain(guesses.iter().copied());
            // A variable that is neither a switch nor compared with a literal may only react to one of the guesses that were
            // truncated away.
            let is_unexplained = !is_exhaustive
                && !compared.by_variable.contains_key(name)
                && self.render_with(name, PROBE).as_deref() == Some(self.text);
            if is_unexplained
                || (is_repeatable && self.is_transformed(name))
                || values.any(|value| !self.added_protections(&[(name, value)].into()).is_empty())
            {
                required.insert(name);
            }
        }
        let choices: Vec<_> = probed.iter().map(|&it| (it, values_of(it))).collect();
        if choices.len() > 1 && required.len() < candidates.len() {
            for assignment in combinations(&choices) {
                required.extend(self.jointly_protecting(&assignment));
            }
        }
        required.into_iter().map(str::to_owned).collect()
    }

    /// The values to try, the likeliest first: literals, then the words of short lists before those of long ones.
    fn guesses<'a>(&'a self, literals: impl Iterator<Item = &'a str> + Clone) -> Vec<&'a str> {
        let mut words = Vec::new();
        for (name, value) in self.flexible.settings() {
            words.push((1, name.as_str()));
            collect_words(value, 1, &mut words);
        }
        words.sort_unstable();
        let parts = literals.clone().flat_map(parts_of);
        let all = literals
            .chain(parts)
            .chain(words.into_iter().map(|it| it.1));
        let mut seen = BTreeSet::new();
        all.filter(|it| seen.insert(*it)).collect()
    }

    /// The variables of `assignment` that are needed for at least one of the protections that it adds.
    fn jointly_protecting<'a>(&self, assignment: &VariableAssignment<'a>) -> Vec<&'a str> {
        let added = self.added_protections(assignment);
        if added.is_empty() {
            return Vec::new();
        }
        let is_needed = |name: &&str| {
            let mut others = assignment.clone();
            others.remove(name);
            !added.is_subset(&self.added_protections(&others))
        };
        assignment.keys().copied().filter(is_needed).collect()
    }

    /// The protections that the preview lacks and a rendering with these values has.
    fn added_protections(&self, assignment: &VariableAssignment<'_>) -> BTreeSet<String> {
        let text = (self.render)(assignment).filter(|text| text != self.text);
        let Some(document) = text.and_then(|text| (self.parse)(&text)) else {
            return BTreeSet::new();
        };
        let mut added = BTreeSet::from_iter(missing_protections(&document, self.document));
        added.extend(bypassed_protections(&document, self.document));
        added
    }

    fn render_with(&self, name: &str, value: &str) -> Option<String> {
        (self.render)(&[(name, value)].into())
    }

    /// Whether the variable's value reaches the text in another form. After `b64enc` or `trunc` the text changes when the variable
    /// is empty instead; after `int` or `fromJson` it has a zero value where a number would stand.
    fn is_transformed(&self, name: &str) -> bool {
        let probed = self.render_with(name, PROBE);
        if !self.shows_defaults {
            return probed != self.render_with(name, OTHER_PROBE);
        }
        self.render_with(name, "").as_deref() != Some(self.text)
            || probed.is_some_and(|it| has_zero_for_probe(self.text, &it))
    }
}

/// Assignments of one value to every variable, up to [`MAX_COMBINATIONS`].
fn combinations<'a>(
    choices: &[(&'a str, Vec<&'a str>)],
) -> impl Iterator<Item = VariableAssignment<'a>> {
    let counts = choices.iter().map(|(_, values)| values.len());
    let total = counts.fold(1, usize::saturating_mul);
    (0..total.min(MAX_COMBINATIONS)).map(move |mut number| {
        let mut assignment = VariableAssignment::new();
        for (name, values) in choices {
            assignment.insert(name, values[number % values.len()]);
            number /= values.len();
        }
        assignment
    })
}

/// The items of a list in one string, such as `staging,prod-eu`, and their words. A template may split it, or build it with `printf`.
fn parts_of(text: &str) -> impl Iterator<Item = &str> {
    let items = text.split(|it: char| !it.is_alphanumeric() && !"-_.".contains(it));
    let words = text.split(|it: char| !it.is_alphanumeric());
    items
        .chain(words)
        .filter(move |it| (1..=MAX_WORD_BYTES).contains(&it.len()) && *it != text)
}

/// Collects the keys and short strings of a setting, because a variable may select one, as in `index .stages (env "STAGE")`. Each
/// word is ranked by the product of the sizes of its enclosing collections.
fn collect_words<'v>(value: &'v Value, rank: usize, words: &mut Vec<(usize, &'v str)>) {
    match value {
        Value::String(text) if !text.contains('/') => {
            let whole = Some(text.as_str()).filter(|it| it.len() <= MAX_WORD_BYTES);
            words.extend(whole.into_iter().chain(parts_of(text)).map(|it| (rank, it)));
        }
        Value::Array(items) => {
            let rank = rank.saturating_mul(items.len());
            items.iter().for_each(|it| collect_words(it, rank, words));
        }
        Value::Object(members) => {
            let rank = rank.saturating_mul(members.len());
            for (key, member) in members {
                words.push((rank, key));
                collect_words(member, rank, words);
            }
        }
        _ => {}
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
