//! Reduces text to the terms that the search compares, so that a word also finds its other forms.

/// Words that mean the same, each with the one that is searched.
const SYNONYMS: [(&str, &str); 5] = [
    ("k8s", "kubernetes"),
    ("licence", "license"),
    ("licences", "license"),
    ("login", "signin"),
    ("sign-in", "signin"),
];

/// Verbs with a particle, each with the single word that is searched.
const PHRASES: [(&[&str], &str, &str); 5] = [
    (&["roll", "rolls", "rolled", "rolling"], "back", "rollback"),
    (&["roll", "rolls", "rolled", "rolling"], "out", "rollout"),
    (&["back"], "up", "backup"),
    (&["fail"], "over", "failover"),
    (&["sign", "signs", "log"], "in", "signin"),
];

/// Three letters keep `keys` and `SLOs` plurals, and `has` apart from `HA`.
const MIN_SINGULAR_LETTERS: usize = 3;
const MIN_STEM_LETTERS: usize = 4;

/// Returns the terms of `text`, in order. A name such as `max_cache_bytes` is a term, and so is
/// each of its parts.
pub fn terms(text: &str) -> Vec<String> {
    let text = text.to_lowercase().replace('_', "-");
    let mut words = text
        .split(|letter: char| !letter.is_alphanumeric() && letter != '-')
        .map(|word| word.trim_matches('-'))
        .filter(|word| !word.is_empty())
        .peekable();
    let mut terms = Vec::new();
    while let Some(word) = words.next() {
        if let Some(joined) = words.peek().and_then(|next| join_phrase(word, next)) {
            words.next();
            terms.push(stem(joined));
        } else if let Some((_, usual)) = SYNONYMS.iter().find(|(synonym, _)| *synonym == word) {
            terms.push(stem(usual));
        } else if word.contains('-') {
            terms.push(word.to_owned());
            terms.extend(self::terms(&word.replace('-', " ")));
        } else {
            terms.push(stem(word));
        }
    }
    terms
}

fn join_phrase(first: &str, second: &str) -> Option<&'static str> {
    PHRASES
        .iter()
        .find(|(verbs, particle, _)| verbs.contains(&first) && *particle == second)
        .map(|(_, _, joined)| *joined)
}

/// Removes the endings of plurals and verbs: `caches`, `cached` and `caching` all become `cach`.
fn stem(word: &str) -> String {
    let singular = singular(word);
    let stem = ["ing", "ed", "e"]
        .iter()
        .filter_map(|ending| singular.strip_suffix(ending))
        .find(|stem| stem.len() >= MIN_STEM_LETTERS);
    stem.unwrap_or(&singular).to_owned()
}

fn singular(word: &str) -> String {
    if word == "https" || word.ends_with("ss") || word.ends_with("us") {
        return word.to_owned();
    }
    // `cookie` must meet `cookies`, as `policy` meets `policies`.
    if let Some(start) = word.strip_suffix("ies").or(word.strip_suffix("ie")) {
        return format!("{start}y");
    }
    match word.strip_suffix('s') {
        Some(singular) if singular.len() >= MIN_SINGULAR_LETTERS => singular.to_owned(),
        _ => word.to_owned(),
    }
}
