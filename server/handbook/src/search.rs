//! Finds the sections that have the words of a query.

use std::collections::{BTreeMap, HashMap};

use crate::{
    page::{Page, Section},
    words,
};

/// The search needs no token, so its work is bounded.
const MAX_TERMS: usize = 8;
const MAX_RESULTS: usize = 30;
const MAX_RESULTS_PER_PAGE: usize = 2;
const EXCERPT_WORDS: usize = 32;
const WORDS_BEFORE_MATCH: usize = 8;
const STOP_WORDS: &str = "a an do does for how i in is my of the to what";
/// Shorter terms are probably abbreviations, which must not match the start of another word.
const MIN_PREFIX_LETTERS: usize = 4;
/// A term in the page's title or the section's heading counts as this many in the text.
const HEADING_FREQUENCY: usize = 4;
const MAX_TEXT_FREQUENCY: usize = 3;
/// Most searches are for a task.
const GUIDE_FACTOR: f64 = 1.2;

pub struct SearchResult<'a> {
    pub page: &'a Page,
    pub section: &'a Section,
    pub excerpt: Vec<ExcerptWord<'a>>,
}

pub struct ExcerptWord<'a> {
    pub text: &'a str,
    pub is_match: bool,
}

/// The position of a section among the indexed pages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SectionId {
    page: usize,
    section: usize,
}

/// How often each section has one term.
type TermFrequencies = BTreeMap<SectionId, usize>;

/// An inverted index of the pages' sections.
#[derive(Default)]
pub struct SearchIndex {
    terms: BTreeMap<String, TermFrequencies>,
    section_count: usize,
}

/// A word of the query.
struct SearchTerm {
    stem: String,
    /// Whether no page has the whole word, so that it is taken as one that is not typed out.
    is_prefix: bool,
}

impl SearchTerm {
    fn matches(&self, term: &str) -> bool {
        term == self.stem || (self.is_prefix && term.starts_with(&self.stem))
    }
}

impl SearchIndex {
    pub fn new(pages: &[Page]) -> Self {
        let mut index = Self::default();
        for (page_position, page) in pages.iter().enumerate() {
            for (section_position, section) in page.sections.iter().enumerate() {
                let id = SectionId {
                    page: page_position,
                    section: section_position,
                };
                for (term, frequency) in count_terms(page, section) {
                    index.terms.entry(term).or_default().insert(id, frequency);
                }
                index.section_count += 1;
            }
        }
        index
    }

    /// Searches the `pages` from which the index was built. The best results come first.
    pub fn search<'a>(&self, pages: &'a [Page], query: &str) -> Vec<SearchResult<'a>> {
        let terms = self.parse_query(query);
        let mut results: Vec<SearchResult<'_>> = Vec::new();
        for id in self.rank(pages, &terms) {
            let page = &pages[id.page];
            let section = &page.sections[id.section];
            let of_page = results.iter().filter(|result| result.page.url == page.url);
            if of_page.count() < MAX_RESULTS_PER_PAGE && results.len() < MAX_RESULTS {
                results.push(SearchResult {
                    page,
                    section,
                    excerpt: excerpt(&section.text, &terms),
                });
            }
        }
        results
    }

    fn parse_query(&self, query: &str) -> Vec<SearchTerm> {
        let stop_words = words::terms(STOP_WORDS);
        words::terms(query)
            .into_iter()
            .filter(|stem| !stop_words.contains(stem))
            .take(MAX_TERMS)
            .map(|stem| SearchTerm {
                is_prefix: stem.len() >= MIN_PREFIX_LETTERS && !self.terms.contains_key(&stem),
                stem,
            })
            .collect()
    }

    /// As in BM25, a term that few sections have counts more, and repetitions count less and less,
    /// so that a section with more of the terms wins.
    fn rank(&self, pages: &[Page], terms: &[SearchTerm]) -> Vec<SectionId> {
        let mut scores: BTreeMap<SectionId, f64> = BTreeMap::new();
        for term in terms {
            let frequencies = self.frequencies(term);
            let weight = (1.0 + self.section_count as f64 / (1 + frequencies.len()) as f64).ln();
            for (id, frequency) in frequencies {
                let is_guide = pages[id.page].url.contains("/guides/");
                let factor = if is_guide { GUIDE_FACTOR } else { 1.0 };
                let frequency = frequency as f64;
                *scores.entry(id).or_default() += factor * weight * frequency / (frequency + 2.0);
            }
        }
        let mut ranked: Vec<_> = scores.keys().copied().collect();
        ranked.sort_by(|first, second| scores[second].total_cmp(&scores[first]));
        ranked
    }

    fn frequencies(&self, term: &SearchTerm) -> TermFrequencies {
        let candidates = self.terms.range(term.stem.clone()..);
        let matching = candidates.take_while(|(candidate, _)| term.matches(candidate));
        let mut highest = TermFrequencies::new();
        for (id, frequency) in matching.flat_map(|(_, frequencies)| frequencies) {
            let entry = highest.entry(*id).or_default();
            *entry = (*entry).max(*frequency);
        }
        highest
    }
}

fn count_terms(page: &Page, section: &Section) -> HashMap<String, usize> {
    let mut frequencies: HashMap<String, usize> = HashMap::new();
    for term in words::terms(&section.text) {
        let frequency = frequencies.entry(term).or_default();
        *frequency = (*frequency + 1).min(MAX_TEXT_FREQUENCY);
    }
    for heading in [page.title(), &section.heading] {
        for term in words::terms(heading) {
            *frequencies.entry(term).or_default() += HEADING_FREQUENCY;
        }
    }
    frequencies
}

fn excerpt<'a>(text: &'a str, terms: &[SearchTerm]) -> Vec<ExcerptWord<'a>> {
    let words = text.split_whitespace().map(|text| {
        let is_match = words::terms(text)
            .iter()
            .any(|found| terms.iter().any(|term| term.matches(found)));
        ExcerptWord { text, is_match }
    });
    let first_match = words.clone().position(|word| word.is_match).unwrap_or(0);
    let start = first_match.saturating_sub(WORDS_BEFORE_MATCH);
    words.skip(start).take(EXCERPT_WORDS).collect()
}
