//! Tests that compaction preserves every window and bounds memory use.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::series::merged::MergedSeries;
use crate::series::tests::{backend, endpoint, id, sample};

/// Builds a node's window from pairs of endpoint number and request count.
fn window(endpoints: &[(u8, u64)]) -> PackedWindow {
    let to_sample = |(name, requests): &(u8, u64)| {
        let status = [(200 + u16::from(name % 3), *requests), (1_000, 1 << 40)];
        let latencies = [f64::from(*name), 0.0, 1e6, *requests as f64];
        endpoint(&format!("/{name}"), &status, &latencies)
    };
    let mut sample = sample(0, endpoints.iter().map(to_sample).collect());
    sample.backends = vec![backend(u64::MAX >> 8, 1)];
    PackedWindow::from_sample(&sample)
}

fn key(tier: u8, step: u64, node: u128) -> TieredWindowKey {
    let tier = WindowTier::ALL[usize::from(tier)];
    let start_ms = 100 * HOUR_MS + step * tier.length_ms();
    TieredWindowKey::for_node(tier, start_ms, &FleetName::default_fleet(), id(node))
}

#[derive(Clone, Debug)]
enum StoreOperation {
    Insert(TieredWindowKey, PackedWindow),
    Remove(TieredWindowKey),
    /// Compacts a block of the given tier, before the given step.
    Compact(u8, u64),
    CompactPast,
    /// Runs one sweep, with the given number of hours folded.
    CompactNext(u64),
}

fn operations() -> impl Strategy<Value = Vec<StoreOperation>> {
    let key =
        || (0..4_u8, 0..3_u64, 1..9_u128).prop_map(|(tier, index, node)| key(tier, index, node));
    let window = prop::collection::vec((0..9_u8, 1..100_000_u64), 0..5);
    let operation = prop_oneof![
        4 => (key(), window).prop_map(|(key, it)| StoreOperation::Insert(key, window_of(it))),
        1 => key().prop_map(StoreOperation::Remove),
        2 => (0..4_u8, 0..4_u64).prop_map(|(tier, step)| StoreOperation::Compact(tier, step)),
        1 => Just(StoreOperation::CompactPast),
        2 => (99..104_u64).prop_map(StoreOperation::CompactNext),
    ];
    prop::collection::vec(operation, 0..60)
}

fn window_of(mut endpoints: Vec<(u8, u64)>) -> PackedWindow {
    endpoints.sort_unstable();
    endpoints.dedup_by_key(|it| it.0);
    window(&endpoints)
}

proptest! {
    /// Managers compact at different times, but must have the same state.
    #[test]
    fn compaction_preserves_every_window_byte_for_byte(operations in operations()) {
        let (mut windows, mut expected) = (WindowMap::default(), BTreeMap::new());
        for operation in operations {
            match operation {
                StoreOperation::Insert(key, window) => {
                    expected.insert(key.clone(), window.clone());
                    windows.insert(key, window.0);
                }
                StoreOperation::Remove(key) => {
                    expected.remove(&key);
                    windows.remove(&key);
                }
                StoreOperation::Compact(tier, step) => {
                    let before = key(tier, step, 0);
                    windows.compact_block(before.tier, before.start_ms);
                }
                StoreOperation::CompactPast => windows.compact_past_steps(),
                StoreOperation::CompactNext(hours) => windows.compact_next(hours * HOUR_MS),
            }
            prop_assert_eq!(windows.len(), expected.len());
            let total = windows.iter_from(lower_bound(WindowTier::NodeDetail, 0));
            let total: Vec<_> = total.map(|(key, it)| (key, it.packed())).collect();
            prop_assert!(total.iter().map(|(key, it)| (key, it)).eq(&expected));
        }
        let open = windows.loose.iter().map(|(key, it)| loose_size(key, it)).sum::<u64>();
        prop_assert_eq!(windows.loose_bytes, open);
        for (key, window) in &expected {
            let found = windows.get(key).map(StoredWindowRef::packed);
            prop_assert_eq!(found.as_ref(), Some(window));
            let (_, stored) = windows.iter_from(key.clone()).next().expect("it is there");
            prop_assert_eq!(stored.header(), window.header());
            let (mut one, mut other) = (MergedSeries::default(), MergedSeries::default());
            prop_assert_eq!(stored.add_total(&mut one), StoredWindowRef::from(window).add_total(&mut other));
            prop_assert_eq!((one.bins(), one.counters), (other.bins(), other.counters));
            prop_assert_eq!(stored.packed_len(), window.len());
        }
    }
}

#[test]
fn compacted_windows_are_smaller_and_share_their_list_of_nodes() {
    let latencies: Vec<_> = (0..40).map(|index| 2.0 * 1.07_f64.powi(index)).collect();
    let (mut windows, mut packed) = (WindowMap::default(), 0);
    for step in 0..3 {
        for node in 1..=300 {
            let status = [(200, 39 + node as u64), (500, 1)];
            let names = (0..3).map(|index| format!("/v1/customers/{index}"));
            let endpoints = names.map(|name| endpoint(&name, &status, &latencies));
            let window = PackedWindow::from_sample(&sample(0, endpoints.collect()));
            packed += window.len();
            windows.load(key(0, step, node), window.0);
        }
    }
    while windows.compact_block(WindowTier::NodeDetail, Millis::MAX) {}
    assert_eq!((windows.loose.len(), windows.compacted), (0, 900));
    let bytes: usize = windows.blocks.values().map(|it| it.block.bytes.len()).sum();
    assert!(5 * (bytes as u64) < 3 * packed, "{bytes} of {packed}");
    let block = |step| &windows.blocks.get(&key(0, step, 1)).expect("a row").block;
    assert!(Arc::ptr_eq(&block(0).nodes, &block(1).nodes));
}

/// Interleaves steps 10 to 15 with steps 0 to 5, like storage that has rewritten older windows after newer ones.
fn scattered_keys() -> impl Iterator<Item = TieredWindowKey> {
    let steps = (0..6).flat_map(|step| [10 + step, step]);
    steps.flat_map(|step| (1..=300).map(move |node| key(0, step, node)))
}

#[test]
fn windows_loaded_out_of_order_form_full_blocks() {
    let mut windows = WindowMap::default();
    for key in scattered_keys() {
        windows.load(key, window(&[(1, 2)]).0);
    }
    windows.compact_past_steps();
    // The last step of each run stays uncompacted, because more windows may arrive for it.
    assert_eq!((windows.loose.len(), windows.compacted), (600, 3_000));
    let block = |step| &windows.blocks.get(&key(0, step, 1)).expect("a row").block;
    assert!(Arc::ptr_eq(&block(0).nodes, &block(4).nodes));
    assert!(block(0).nodes.len() > 100);
}

/// After an outage, nodes resend their buffered samples at different speeds, so some report windows hours ahead of others.
#[test]
fn windows_of_lagging_nodes_are_compacted_in_batches() {
    let mut windows = WindowMap::default();
    let (mut compactions, total) = (0, 100 * 300);
    let max_bytes = 3_000 * loose_size(&key(1, 0, 1), &window(&[(1, 2)]).0);
    for index in 0..200 {
        for node in 1..=300_u64 {
            let step = (index + node / 3).checked_sub(100);
            let Some(step) = step.filter(|step| *step < 100) else {
                continue;
            };
            windows.insert(key(1, step, node.into()), window(&[(1, 2)]).0);
            if windows.loose_bytes > max_bytes {
                windows.compact_next(Millis::MAX);
                compactions += 1;
            }
        }
    }
    assert_eq!(windows.len(), total as usize);
    assert!(
        compactions < total / 20,
        "{compactions} for {total} windows"
    );
}

#[test]
fn loose_windows_stay_within_the_limit_while_loading() {
    let mut windows = WindowMap::default();
    let max_bytes = 1_000 * loose_size(&key(0, 0, 1), &window(&[(1, 2)]).0);
    for key in scattered_keys() {
        windows.insert(key, window(&[(1, 2)]).0);
        windows.compact_above(max_bytes);
        assert!(windows.loose_bytes <= max_bytes);
    }
    assert_eq!(windows.len(), 3_600);
    // Few steps were compacted before they were complete.
    assert!(windows.blocks.len() < 50, "{} rows", windows.blocks.len());
}

#[test]
fn a_window_in_an_unknown_encoding_survives_compaction_unchanged() {
    let odd = PackedWindow(vec![9, 8, 7].into());
    assert_eq!(
        StoredWindowRef::Loose(&compact_reversibly(&odd)).packed(),
        odd
    );
}
