//! A series' counts in the newest minutes, without the zeros. A manager has one for every endpoint and backend of every fleet.

use super::{History, Outcome, OutcomeCounts, WindowSpan};

#[derive(Clone, Copy, Debug)]
enum Quantity {
    Count(Outcome),
    /// The value is the bits of an `f32`.
    Median,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    /// See [`WindowSpan::serial`].
    window: u16,
    quantity: Quantity,
    value: u32,
}

#[derive(Debug, Default)]
pub struct SparseHistory {
    cells: Vec<Cell>,
}

impl SparseHistory {
    /// The window must have no counts yet.
    pub fn insert(&mut self, span: &WindowSpan, age: usize, counts: &OutcomeCounts) {
        let values = Outcome::ALL
            .into_iter()
            .filter(|outcome| counts.get(*outcome) > 0)
            .map(|outcome| {
                let count = u32::try_from(counts.get(outcome)).unwrap_or(u32::MAX);
                (Quantity::Count(outcome), count)
            });
        let median = counts
            .median_ms
            .map(|median_ms| (Quantity::Median, median_ms.to_bits()));
        for (quantity, value) in values.chain(median) {
            if self.cells.len() == self.cells.capacity() {
                // Doubling would waste a third of the memory.
                self.cells.reserve_exact(self.cells.len() / 8 + 2);
            }
            self.cells.push(Cell {
                window: span.serial(age),
                quantity,
                value,
            });
        }
    }

    /// Retains the windows whose age is accepted.
    pub fn retain(&mut self, span: &WindowSpan, should_retain: impl Fn(usize) -> bool) {
        self.cells
            .retain(|cell| should_retain(span.age(cell.window)));
        if self.cells.len() < self.cells.capacity() / 2 {
            self.cells.shrink_to_fit();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Whether no request had another outcome than success, or was slow.
    pub fn is_flawless(&self) -> bool {
        let is_harmless = |cell: &Cell| {
            matches!(
                cell.quantity,
                Quantity::Median | Quantity::Count(Outcome::Success)
            )
        };
        self.cells.iter().all(is_harmless)
    }

    /// Adds the counts to `sum`, which may be shorter than the span. The medians are overwritten.
    pub fn add_to(&self, span: &WindowSpan, sum: &mut [OutcomeCounts]) {
        for cell in &self.cells {
            let Some(counts) = sum.get_mut(span.age(cell.window)) else {
                continue;
            };
            match cell.quantity {
                Quantity::Count(outcome) => counts.increment(outcome, cell.value.into()),
                Quantity::Median => counts.median_ms = Some(f32::from_bits(cell.value)),
            }
        }
    }

    /// The counts of the newest `N` windows.
    pub fn newest<const N: usize>(&self, span: &WindowSpan) -> [OutcomeCounts; N] {
        let mut newest = [OutcomeCounts::default(); N];
        self.add_to(span, &mut newest);
        newest
    }

    pub fn expand(&self, span: &WindowSpan) -> History {
        let mut history = span.empty_history();
        self.add_to(span, &mut history);
        history
    }

    pub fn heap_bytes(&self) -> usize {
        self.cells.capacity() * size_of::<Cell>()
    }
}
