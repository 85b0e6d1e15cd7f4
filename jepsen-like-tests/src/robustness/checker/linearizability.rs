//! Wing and Gong's search for a linearization, with Lowe's memoisation ("Testing for linearizability", 2017), on the linked list
//! of calls and returns that Porcupine uses. The caller first splits histories by key (Horn and Kroening, 2015).
//!
//! An open (indeterminate) operation has a call and no return. It may be linearized at any later time, or never. All other
//! operations are closed.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// A sequential specification.
pub trait SequentialModel {
    type State: Clone + Eq + Hash + Debug;
    type Call: Debug;

    /// The state before any operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after `call`, or `None` if the call's observed result is impossible in `state`.
    fn step(&self, state: &Self::State, call: &Self::Call) -> Option<Self::State>;
}

/// An operation with its invocation and completion times. `to_ns` is `None` if it is indeterminate.
#[derive(Clone, Debug)]
pub struct TimedCall<C> {
    pub call: C,
    pub from_ns: u64,
    pub to_ns: Option<u64>,
}

/// Limits on the steps and the time that the search may take.
#[derive(Clone, Copy, Debug)]
pub struct SearchBudget {
    pub steps: u64,
    pub time: Duration,
}

impl Default for SearchBudget {
    fn default() -> Self {
        Self {
            steps: 200_000_000,
            time: Duration::from_secs(120),
        }
    }
}

/// The result of the search for a linearization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinearizabilityVerdict {
    Linearizable,
    /// No order explains the history.
    Violation {
        /// The index of the operation that could not be appended to the longest partial linearization.
        stuck: usize,
        /// The concurrent operations. Linearizing them first did not help either.
        concurrent: Vec<usize>,
        /// The model state in which the stuck operation's result was impossible.
        state: String,
    },
    /// The budget was exhausted. This does not count as a pass.
    Unknown {
        reason: String,
    },
}

/// Searches for an order of `history` that `model` allows.
pub fn check<M: SequentialModel>(
    model: &M,
    history: &[TimedCall<M::Call>],
    budget: SearchBudget,
) -> LinearizabilityVerdict {
    LinearizationSearch::new(model, history).run(budget)
}

const END: usize = usize::MAX;

#[derive(Clone, Copy)]
struct HistoryListEntry {
    operation: usize,
    is_call: bool,
    previous: usize,
    next: usize,
}

/// Bit sets of the linearized operations. Completed (closed) and indeterminate (open) ones are separate, because the closed set
/// fills up from the front, so only a window of it needs to be memoised.
struct LinearizedSet {
    closed: Vec<u64>,
    open: Vec<u64>,
}

#[derive(PartialEq, Eq, Hash)]
struct MemoKey<S> {
    first_word: usize,
    closed: Box<[u64]>,
    open: Box<[u64]>,
    state: S,
}

struct LinearizationSearch<'a, M: SequentialModel> {
    model: &'a M,
    history: &'a [TimedCall<M::Call>],
    /// Entry 0 is the head of the list.
    entries: Vec<HistoryListEntry>,
    returns: Vec<usize>,
    /// The bit position of each operation in its bit set.
    bits: Vec<usize>,
    linearized: LinearizedSet,
    closed_left: usize,
    visited: HashSet<MemoKey<M::State>>,
    stack: Vec<(usize, M::State)>,
    deepest: usize,
    stuck: Option<(usize, Vec<usize>, String)>,
}

impl<'a, M: SequentialModel> LinearizationSearch<'a, M> {
    fn new(model: &'a M, history: &'a [TimedCall<M::Call>]) -> Self {
        let mut times: Vec<(u64, bool, usize)> = Vec::with_capacity(history.len() * 2);
        let (mut closed, mut open) = (0, 0);
        let mut bits = Vec::with_capacity(history.len());
        for (index, operation) in history.iter().enumerate() {
            // With equal timestamps, calls sort before returns, which only permits more orders.
            times.push((operation.from_ns, false, index));
            let counter = if let Some(to) = operation.to_ns {
                times.push((to.max(operation.from_ns), true, index));
                &mut closed
            } else {
                &mut open
            };
            bits.push(*counter);
            *counter += 1;
        }
        times.sort_unstable();
        let mut entries = vec![HistoryListEntry {
            operation: END,
            is_call: false,
            previous: END,
            next: END,
        }];
        let mut returns = vec![END; history.len()];
        for (_, is_return, operation) in times {
            let position = entries.len();
            entries[position - 1].next = position;
            entries.push(HistoryListEntry {
                operation,
                is_call: !is_return,
                previous: position - 1,
                next: END,
            });
            if is_return {
                returns[operation] = position;
            }
        }
        Self {
            model,
            history,
            entries,
            returns,
            bits,
            linearized: LinearizedSet {
                closed: vec![0; closed.div_ceil(64)],
                open: vec![0; open.div_ceil(64)],
            },
            closed_left: closed,
            visited: HashSet::new(),
            stack: Vec::new(),
            deepest: 0,
            stuck: None,
        }
    }

    fn run(mut self, budget: SearchBudget) -> LinearizabilityVerdict {
        let start = Instant::now();
        let mut state = self.model.initial();
        let mut position = self.entries[0].next;
        let mut steps = 0_u64;
        while self.closed_left > 0 {
            steps += 1;
            if steps > budget.steps || (steps.is_multiple_of(4096) && start.elapsed() > budget.time)
            {
                return LinearizabilityVerdict::Unknown {
                    reason: format!(
                        "gave up after {steps} steps and {} s: {} of {} operations placed",
                        start.elapsed().as_secs(),
                        self.stack.len(),
                        self.history.len()
                    ),
                };
            }
            let entry = self.entries[position];
            if entry.is_call {
                let call = &self.history[entry.operation].call;
                let next = self.model.step(&state, call);
                match next {
                    Some(next) if self.try_linearize(entry.operation, &next) => {
                        self.stack
                            .push((position, std::mem::replace(&mut state, next)));
                        self.lift(position);
                        position = self.entries[0].next;
                    }
                    _ => position = entry.next,
                }
                continue;
            }
            self.record_dead_end(entry.operation, &state);
            let Some((call, before)) = self.stack.pop() else {
                return self.violation();
            };
            self.unlift(call);
            self.set_linearized(self.entries[call].operation, false);
            state = before;
            position = self.entries[call].next;
        }
        LinearizabilityVerdict::Linearizable
    }

    /// Marks the operation as linearized and returns true, unless the search has already visited the resulting state.
    fn try_linearize(&mut self, operation: usize, state: &M::State) -> bool {
        self.set_linearized(operation, true);
        let new = self.visited.insert(self.memo_key(state));
        if !new {
            self.set_linearized(operation, false);
        }
        new
    }

    fn memo_key(&self, state: &M::State) -> MemoKey<M::State> {
        let words = &self.linearized.closed;
        let first_word = words
            .iter()
            .position(|word| *word != u64::MAX)
            .unwrap_or(words.len());
        let last = words
            .iter()
            .rposition(|word| *word != 0)
            .map_or(first_word, |last| (last + 1).max(first_word));
        MemoKey {
            first_word,
            closed: words[first_word..last].into(),
            open: self.linearized.open.as_slice().into(),
            state: state.clone(),
        }
    }

    fn set_linearized(&mut self, operation: usize, is_linearized: bool) {
        let closed = self.returns[operation] != END;
        let bit = self.bits[operation];
        let words = if closed {
            &mut self.linearized.closed
        } else {
            &mut self.linearized.open
        };
        let mask = 1 << (bit % 64);
        if is_linearized {
            words[bit / 64] |= mask;
        } else {
            words[bit / 64] &= !mask;
        }
        match (closed, is_linearized) {
            (true, true) => self.closed_left -= 1,
            (true, false) => self.closed_left += 1,
            (false, _) => {}
        }
    }

    fn lift(&mut self, call: usize) {
        self.unlink(call);
        let returns = self.returns[self.entries[call].operation];
        if returns != END {
            self.unlink(returns);
        }
    }

    fn unlift(&mut self, call: usize) {
        let returns = self.returns[self.entries[call].operation];
        if returns != END {
            self.relink(returns);
        }
        self.relink(call);
    }

    fn unlink(&mut self, position: usize) {
        let HistoryListEntry { previous, next, .. } = self.entries[position];
        self.entries[previous].next = next;
        if next != END {
            self.entries[next].previous = previous;
        }
    }

    fn relink(&mut self, position: usize) {
        let HistoryListEntry { previous, next, .. } = self.entries[position];
        self.entries[previous].next = position;
        if next != END {
            self.entries[next].previous = position;
        }
    }

    /// Records where the longest partial linearization ended, for the failure message.
    fn record_dead_end(&mut self, operation: usize, state: &M::State) {
        if self.stuck.is_some() && self.stack.len() <= self.deepest {
            return;
        }
        self.deepest = self.stack.len();
        let mut concurrent = Vec::new();
        let mut position = self.entries[0].next;
        while position != END && self.entries[position].is_call && concurrent.len() < 20 {
            let other = self.entries[position].operation;
            if other != operation && self.returns[other] != END {
                concurrent.push(other);
            }
            position = self.entries[position].next;
        }
        self.stuck = Some((operation, concurrent, format!("{state:?}")));
    }

    fn violation(self) -> LinearizabilityVerdict {
        let (stuck, concurrent, state) = self.stuck.unwrap_or_default();
        LinearizabilityVerdict::Violation {
            stuck,
            concurrent,
            state,
        }
    }
}
