//! Pagination of lists.

use serde::Deserialize;
use uuid::Uuid;

/// Pagination parameters of a list that is sorted by ids of type `I`.
#[derive(Debug, Default, Deserialize)]
pub struct IdCursorQuery<I = Uuid> {
    /// Id after which the page begins.
    cursor: Option<I>,
    limit: Option<usize>,
}

impl<I: PartialOrd + ToString> IdCursorQuery<I> {
    /// Returns one page of records, which must be sorted by id, and the cursor of the next page.
    pub fn page<R>(
        &self,
        records: impl Iterator<Item = R>,
        id: impl Fn(&R) -> I,
    ) -> (Vec<R>, Option<String>) {
        let limit = self.limit.unwrap_or(1_000).clamp(1, 1_000);
        let after = |it: &R| self.cursor.as_ref().is_none_or(|cursor| id(it) > *cursor);
        let mut page: Vec<_> = records.filter(after).take(limit + 1).collect();
        let more = page.len() > limit;
        page.truncate(limit);
        let next = page.last().filter(|_| more).map(|it| id(it).to_string());
        (page, next)
    }
}

/// Returns one page of a list in any order, and the cursor of the next, which is its offset.
pub fn offset_page<R>(
    records: &[R],
    cursor: Option<usize>,
    limit: Option<usize>,
) -> (&[R], Option<String>) {
    let start = cursor.unwrap_or(0).min(records.len());
    let end = start + limit.unwrap_or(1_000).clamp(1, 1_000);
    if end >= records.len() {
        return (&records[start..], None);
    }
    (&records[start..end], Some(end.to_string()))
}
