//! A served endpoint's history, as the rules should see it.

use crate::classify::{History, Outcome, OutcomeCounts, SparseHistory, WindowSpan, add_history};

#[derive(Clone, Copy)]
pub(crate) struct ServedEndpoint<'a> {
    pub span: &'a WindowSpan,
    pub counted: &'a SparseHistory,
    /// From this age on, the fleet served a version without the endpoint. Those 404s belong to `endpoints-gone`.
    pub lacking_from_age: Option<usize>,
    /// Whether its objectives take it for normal that clients give up.
    pub is_long_polling: bool,
}

impl ServedEndpoint<'_> {
    pub fn history(&self) -> History {
        let mut history = self.counted.expand(self.span);
        for counts in history
            .iter_mut()
            .skip(self.lacking_from_age.unwrap_or(usize::MAX))
        {
            counts.clear(Outcome::ClientError);
        }
        if self.is_long_polling {
            for counts in &mut history {
                counts.reclassify(Outcome::Abandoned, Outcome::Success, u64::MAX);
            }
        }
        history
    }

    /// Like adding [`Self::history`], but without expanding it in the usual case.
    pub fn add_to(&self, sum: &mut [OutcomeCounts]) {
        if self.lacking_from_age.is_some() || self.is_long_polling {
            return add_history(sum, &self.history());
        }
        self.counted.add_to(self.span, sum);
    }
}
