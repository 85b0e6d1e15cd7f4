//! Finds the sections that have the words of a query.

use crate::page::{Page, Section};

/// The search needs no token, so its work is bounded.
const MAX_TERMS: usize = 8;
const MAX_RESULTS: usize = 30;
const MAX_RESULTS_PER_PAGE: usize = 2;
const EXCERPT_WORDS: usize = 32;
const WORDS_BEFORE_MATCH: usize = 8;
const STOP_WORDS: [&str; 14] = [
    "a", "an", "do", "does", "for", "how", "i", "in", "is", "my", "of", "the", "to", "what",
];

/// Spellings that mean the same, each with the one that is searched.
const SPELLINGS: [(&str, &str); 11] = [
    ("_", "-"),
    ("licence", "license"),
    ("roll back", "rollback"),
    ("rolled back", "rollback"),
    ("rolls back", "rollback"),
    ("roll out", "rollout"),
    ("back up", "backup"),
    ("sign in", "sign-in"),
    ("log in", "sign-in"),
    ("login", "sign-in"),
    ("k8s", "kubernetes"),
];

pub struct SearchResult<'a> {
    pub page: &'a Page,
    pub section: &'a Section,
    pub excerpt: Vec<ExcerptWord<'a>>,
}

pub struct ExcerptWord<'a> {
    pub text: &'a str,
    pub is_match: bool,
}

/// A word of the query.
struct SearchTerm<'a> {
    stem: &'a str,
    /// The inverse document frequency: a word that few sections have counts more.
    weight: f64,
}

/// A section in the spelling that is searched.
struct SearchedSection<'a> {
    page: &'a Page,
    section: &'a Section,
    title: String,
    heading: String,
    text: String,
}

/// The best results first.
pub fn search<'a>(pages: &'a [Page], query: &str) -> Vec<SearchResult<'a>> {
    let query = normalise(query);
    let words = query.split_whitespace().map(stem);
    let terms: Vec<_> = words
        .filter(|word| !word.is_empty() && !STOP_WORDS.contains(word))
        .take(MAX_TERMS)
        .collect();
    let sections: Vec<_> = pages.iter().flat_map(searched_sections).collect();
    let weighted: Vec<_> = terms.iter().map(|stem| weigh(stem, &sections)).collect();
    let scored = sections
        .iter()
        .map(|found| (score(found, &weighted), found));
    let mut ranked: Vec<_> = scored.filter(|(score, _)| *score > 0.0).collect();
    ranked.sort_by(|(first, _), (second, _)| second.total_cmp(first));
    let mut results: Vec<SearchResult<'_>> = Vec::new();
    for (_, found) in ranked {
        let of_page = results
            .iter()
            .filter(|result| result.page.url == found.page.url);
        if of_page.count() < MAX_RESULTS_PER_PAGE && results.len() < MAX_RESULTS {
            results.push(SearchResult {
                page: found.page,
                section: found.section,
                excerpt: excerpt(&found.section.text, &terms),
            });
        }
    }
    results
}

fn searched_sections(page: &Page) -> impl Iterator<Item = SearchedSection<'_>> {
    page.sections.iter().map(move |section| SearchedSection {
        page,
        section,
        title: normalise(page.title()),
        heading: normalise(&section.heading),
        text: normalise(&section.text),
    })
}

fn weigh<'a>(stem: &'a str, sections: &[SearchedSection<'_>]) -> SearchTerm<'a> {
    let containing = sections
        .iter()
        .filter(|section| section.text.contains(stem));
    let weight = (1.0 + sections.len() as f64 / (1 + containing.count()) as f64).ln();
    SearchTerm { stem, weight }
}

fn normalise(text: &str) -> String {
    let mut text = text.to_lowercase();
    for (spelling, usual) in SPELLINGS {
        if text.contains(spelling) {
            text = text.replace(spelling, usual);
        }
    }
    text
}

/// Terms match within words, so a word without its ending also finds its other forms.
fn stem(word: &str) -> &str {
    let word = word.trim_matches(|letter: char| !letter.is_alphanumeric());
    let stems = ["ing", "ed", "es", "e", "s"].map(|ending| word.strip_suffix(ending));
    let stem = stems.into_iter().flatten().find(|stem| stem.len() >= 4);
    stem.unwrap_or(word)
}

/// Repetitions count less and less, as in BM25, so that a section with more of the terms wins.
fn score(section: &SearchedSection<'_>, terms: &[SearchTerm<'_>]) -> f64 {
    let scores = terms.iter().map(|term| {
        let frequency = 4 * usize::from(section.title.contains(term.stem))
            + 4 * usize::from(section.heading.contains(term.stem))
            + section.text.matches(term.stem).take(3).count();
        term.weight * frequency as f64 / (frequency as f64 + 2.0)
    });
    // Most searches are for a task.
    let is_guide = section.page.url.contains("/guides/");
    scores.sum::<f64>() * if is_guide { 1.2 } else { 1.0 }
}

fn excerpt<'a>(text: &'a str, terms: &[&str]) -> Vec<ExcerptWord<'a>> {
    let words = text.split_whitespace().map(|text| {
        let normalised = normalise(text);
        let is_match = terms.iter().any(|term| normalised.contains(term));
        ExcerptWord { text, is_match }
    });
    let first_match = words.clone().position(|word| word.is_match).unwrap_or(0);
    let start = first_match.saturating_sub(WORDS_BEFORE_MATCH);
    words.skip(start).take(EXCERPT_WORDS).collect()
}
