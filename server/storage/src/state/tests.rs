//! Tests of the state store: round trips, detection of corruption, compaction and reopening.

use std::{
    sync::atomic::AtomicBool,
    time::{Duration, Instant},
};

use super::{
    batch_builder::{MAX_BATCH_BYTES, pack_key},
    bulk_write::CHUNK_BYTES,
    engine::{FORCE_REOPEN_AFTER_BYTES, REOPEN_AFTER_BYTES},
    packs::MAX_PACKED_VALUE_BYTES,
    *,
};

/// The metadata and records loaded from a store, with the records sorted by key.
#[derive(Debug)]
struct LoadedState {
    meta: Option<Vec<u8>>,
    records: Vec<StateRecord>,
}

fn open(dir: &Path) -> Result<(StateStore, LoadedState), StateStoreError> {
    StateStore::open(dir, |meta, records| {
        let mut records: Vec<_> = records.map(|(key, value)| (key, value.to_vec())).collect();
        records.sort_unstable();
        let meta = meta.map(<[u8]>::to_vec);
        Ok(LoadedState { meta, records })
    })
}

fn db(store: &StateStore) -> sled::Db {
    store.inner.lock().engine.db().unwrap().clone()
}

#[test]
fn records_and_their_position_come_back() {
    let dir = tempfile::tempdir().unwrap();
    let (store, loaded) = open(dir.path()).unwrap();
    assert!(loaded.meta.is_none() && loaded.records.is_empty());
    store
        .write(
            b"1",
            [
                (b"a".to_vec(), Some(b"one".to_vec())),
                (b"b".to_vec(), Some(vec![7; 50_000])),
            ],
        )
        .unwrap();
    store.write(b"2", [(b"a".to_vec(), None)]).unwrap();
    drop(store);
    let (store, loaded) = open(dir.path()).unwrap();
    assert_eq!(loaded.meta.as_deref(), Some(&b"2"[..]));
    assert_eq!(loaded.records, [(b"b".to_vec(), vec![7; 50_000])]);
    store
        .replace(b"3", [(b"c".to_vec(), b"new".to_vec())], |_| None)
        .unwrap();
    drop(store);
    let (_, loaded) = open(dir.path()).unwrap();
    assert_eq!(loaded.records, [(b"c".to_vec(), b"new".to_vec())]);
}

#[test]
fn an_interrupted_replacement_never_loads_as_a_partial_state() {
    use std::panic::resume_unwind;
    let old = (0..200_u8).map(|n| (vec![n], Some(vec![n; 1_000])));
    // These records fill nearly four chunks.
    let new = || (0..30_u8).map(|n| (vec![n], vec![n; CHUNK_BYTES / 8]));
    for interrupted_at in [0, 9, 20, 29, 30] {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path()).unwrap();
        store.write(b"old", old.clone()).unwrap();
        let fetch_or_panic = |key: &[u8]| {
            if key[0] == interrupted_at {
                resume_unwind(Box::new("left"));
            }
            new().find(|it| it.0 == key).map(|it| it.1)
        };
        let replace = || store.replace(b"new", new(), fetch_or_panic);
        let replaced = catch_unwind(AssertUnwindSafe(replace));
        assert_eq!(replaced.is_ok(), interrupted_at == 30);
        drop(store);
        match open(dir.path()) {
            Ok((_, loaded)) if interrupted_at == 0 => {
                assert!(loaded.meta.is_none() && loaded.records.is_empty());
            }
            Ok((_, loaded)) => {
                assert_eq!(interrupted_at, 30);
                assert_eq!(loaded.meta.as_deref(), Some(&b"new"[..]));
                assert!(loaded.records.into_iter().eq(new()));
            }
            Err(error) => {
                assert!((1..30).contains(&interrupted_at));
                assert!(error.to_string().contains("not finished"), "{error}");
            }
        }
    }
}

#[test]
fn an_interrupted_large_write_never_loads_as_a_partial_state() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    store.write(b"old", [(vec![0], Some(vec![0]))]).unwrap();
    let changes = (1..=5_u8).map(|key| {
        if key == 5 {
            std::panic::resume_unwind(Box::new("interrupted after the first batch"));
        }
        (vec![key], Some(vec![key; MAX_BATCH_BYTES / 2]))
    });
    catch_unwind(AssertUnwindSafe(|| store.write(b"new", changes))).unwrap_err();
    drop(store);
    let error = open(dir.path()).map(drop).unwrap_err();
    assert!(error.to_string().contains("position is missing"), "{error}");
}

#[test]
fn a_damaged_record_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    store
        .write(b"1", [(b"k".to_vec(), Some(b"v".to_vec()))])
        .unwrap();
    let nonsense = &b"\x01nonsense"[..];
    db(&store).insert(b"rk", nonsense).unwrap();
    drop(store);
    let error = open(dir.path()).unwrap_err();
    assert!(
        matches!(&error, StateStoreError::DamagedRecord { key, .. } if key == "726b"),
        "{error}"
    );
    StateStore::recreate(dir.path()).unwrap();
    open(dir.path()).unwrap();
}

#[test]
fn a_record_that_the_engine_lost_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    for n in 0..10_u8 {
        let changes = [
            (vec![n % 5], Some(vec![n; MAX_PACKED_VALUE_BYTES + 1])),
            (vec![9], None),
        ];
        store.write(b"1", changes).unwrap();
    }
    drop(store);
    let (store, loaded) = open(dir.path()).unwrap();
    assert_eq!(loaded.records.len(), 5);
    db(&store).remove(b"r\x02").unwrap();
    drop(store);
    let error = open(dir.path()).unwrap_err();
    assert!(error.to_string().contains("4 records"), "{error}");
}

#[test]
fn whatever_was_written_last_comes_back_and_what_is_dead_is_bounded() {
    use rand::{RngExt, SeedableRng};
    let seed: u64 = std::env::var("SEED").map_or_else(|_| rand::random(), |it| it.parse().unwrap());
    println!("SEED={seed}");
    let mut random = rand::rngs::StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let mut model = std::collections::BTreeMap::<Vec<u8>, Vec<u8>>::new();
    let (mut store, _) = open(dir.path()).unwrap();
    for round in 0..60_u64 {
        let mut changes = std::collections::BTreeMap::new();
        for _ in 0..random.random_range(0..1_200) {
            let key = random.random_range(0..3_000_u32).to_be_bytes().to_vec();
            let value = match random.random_range(0..10) {
                0..3 => None,
                // Sizes around the packing limit, so that a record is sometimes standalone and sometimes packed.
                3 if random.random_range(0..20) == 0 => Some(vec![
                    round as u8;
                    MAX_PACKED_VALUE_BYTES
                        + random.random_range(0..2)
                ]),
                _ => Some(vec![round as u8; random.random_range(0..900)]),
            };
            changes.insert(key, value);
        }
        for (key, value) in &changes {
            match value {
                Some(value) => model.insert(key.clone(), value.clone()),
                None => model.remove(key),
            };
        }
        store.write(&round.to_be_bytes(), changes).unwrap();
        let bytes: u64 = model
            .iter()
            .map(|(k, v)| packs::entry_size(k, Some(v.as_slice())))
            .sum();
        assert_eq!(store.bytes().load(Ordering::Relaxed), bytes);
        if round % 7 == 6 {
            let (dead, live) = store.inner.lock().index.packs.dead_and_live_bytes();
            assert!(
                dead <= 2 * live.max(1024 * 1024),
                "{dead} dead, {live} live"
            );
            drop(store);
            let (opened, loaded) = open(dir.path()).unwrap();
            assert_eq!(loaded.meta.as_deref(), Some(&round.to_be_bytes()[..]));
            assert!(
                loaded.records.iter().map(|(k, v)| (k, v)).eq(&model),
                "round {round}"
            );
            store = opened;
            assert_eq!(store.bytes().load(Ordering::Relaxed), bytes);
        }
        if round == 30 {
            let retained: Vec<_> = model.clone().into_iter().step_by(2).collect();
            model = retained.iter().cloned().collect();
            let fetch_value = |key: &[u8]| model.get(key).cloned();
            store.replace(b"half", retained, fetch_value).unwrap();
        }
    }
}

#[test]
fn a_pack_that_is_damaged_or_lost_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    for n in 0..3_u8 {
        store.write(b"1", [(vec![n], Some(vec![n; 10]))]).unwrap();
    }
    let pack = db(&store).remove(pack_key(2)).unwrap().unwrap();
    drop(store);
    let error = open(dir.path()).unwrap_err();
    assert!(error.to_string().contains("2 records"), "{error}");

    let sealed = record::seal(&pack_key(2), &pack[5..pack.len() - 1]);
    sled::open(dir.path())
        .unwrap()
        .insert(pack_key(2), sealed)
        .unwrap();
    let error = open(dir.path()).unwrap_err();
    assert!(error.to_string().contains("not a pack"), "{error}");
}

#[test]
fn a_record_that_one_batch_writes_twice_is_the_later_one() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    let values = [&b"one"[..], b"two"].map(|it| (b"k".to_vec(), Some(it.to_vec())));
    store.write(b"1", values).unwrap();
    drop(store);
    let (_, loaded) = open(dir.path()).unwrap();
    assert_eq!(loaded.records, [(b"k".to_vec(), b"two".to_vec())]);
}

#[test]
fn a_damaged_record_never_reaches_the_caller() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    let changes = [1, 2].map(|key| (vec![key], Some(vec![key; 50_000])));
    store.write(b"1", changes).unwrap();
    let mut sealed = db(&store).get(b"r\x02").unwrap().unwrap().to_vec();
    sealed[1_000] ^= 1;
    db(&store).insert(b"r\x02", sealed).unwrap();
    drop(store);
    let mut keys = Vec::new();
    let opened = StateStore::open(dir.path(), |_, records| {
        keys.extend(records.map(|(key, _)| key));
        Ok(())
    });
    assert!(opened.is_err());
    assert_eq!(keys, [[1]]);
}

#[test]
fn a_loaded_value_counts_towards_reopening_once_it_is_dropped_or_its_leaf_changes() {
    const VALUE_BYTES: usize = 100_000;
    let counted_values = |store: &StateStore| store.inner.lock().engine.io_bytes / VALUE_BYTES;
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    let changes = (0..20).map(|key| (vec![key], Some(vec![key; VALUE_BYTES])));
    store.write(b"1", changes).unwrap();
    drop(store);

    // The scan of the packs ends at the first large value, and drops it.
    let (store, _) = open(dir.path()).unwrap();
    assert_eq!(counted_values(&store), 1 + 20);
    drop(store);
    let retaining = StateStore::open(dir.path(), |_, records| Ok(records.collect::<Vec<_>>()));
    let (store, _retained) = retaining.unwrap();
    assert_eq!(counted_values(&store), 1);
    store.write(b"2", [(vec![10], None)]).unwrap();
    assert_eq!(counted_values(&store), 1 + 12);
}

#[test]
fn opening_fails_if_restore_does_not_consume_all_records() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    let changes = [1, 2].map(|n| (vec![n], Some(vec![n])));
    store.write(b"1", changes).unwrap();
    drop(store);
    let error = StateStore::open(dir.path(), |_, records| Ok(records.next())).unwrap_err();
    assert!(error.to_string().contains("2 records 1"), "{error}");
}

/// Writes enough batches to reach the reopen limit twice. Returns how often sled was actually reopened.
fn count_reopens(store: &StateStore, cooldown_until: impl Fn() -> Instant) -> usize {
    // Each batch writes this value, and loads the previous one.
    let value = vec![1; REOPEN_AFTER_BYTES / 16];
    let batches = (0..17_u8).filter(|n| {
        store.inner.lock().engine.cooldown_until = cooldown_until();
        let before = store.inner.lock().engine.io_bytes;
        let change = (vec![0], Some(value.clone()));
        store.write(&[*n], [change]).unwrap();
        store.inner.lock().engine.io_bytes < before
    });
    batches.count()
}

#[test]
fn ordinary_batches_reopen_the_engine_periodically() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    assert_eq!(count_reopens(&store, Instant::now), 2);
    // During the cooldown only the forced reopen remains.
    let later = || Instant::now() + Duration::from_secs(3_600);
    assert_eq!(count_reopens(&store, later), 1);
    drop(store);
    let (_, loaded) = open(dir.path()).unwrap();
    assert_eq!(loaded.meta.as_deref(), Some(&[16][..]));
    assert_eq!(loaded.records.len(), 1);
}

#[test]
fn a_long_burst_of_batches_reopens_the_engine_during_the_cooldown() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    let later = Instant::now() + Duration::from_secs(3_600);
    for (before, reopens) in [
        (FORCE_REOPEN_AFTER_BYTES / 2, false),
        (FORCE_REOPEN_AFTER_BYTES, true),
    ] {
        store.inner.lock().engine.cooldown_until = later;
        store.inner.lock().engine.io_bytes = before;
        store.write(b"1", [(vec![1], Some(vec![1]))]).unwrap();
        assert_eq!(
            store.inner.lock().engine.io_bytes < before,
            reopens,
            "{before}"
        );
    }
}

#[test]
fn the_engine_opens_again_while_others_start_processes() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    let ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while !ended.load(Ordering::Relaxed) {
                    std::process::Command::new("true").status().unwrap();
                }
            });
        }
        let opened = (0..300).try_for_each(|_| {
            store.inner.lock().engine.io_bytes = FORCE_REOPEN_AFTER_BYTES;
            store.write(b"1", [(vec![1], Some(vec![1]))])
        });
        ended.store(true, Ordering::Relaxed);
        opened.unwrap();
    });
}

#[test]
fn a_store_that_did_not_open_again_can_be_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    let record = |n: u8| (vec![n], vec![n; 10]);
    store.write(b"1", [(vec![1], Some(vec![1; 10]))]).unwrap();
    store.release_cache().unwrap();
    fs::write(dir.path().join("conf"), "not the settings of sled").unwrap();
    let error = store.write(b"2", [(vec![2], None)]).unwrap_err();
    assert!(matches!(error, StateStoreError::Open { .. }), "{error}");
    store.replace(b"2", [record(2)], |_| None).unwrap();
    drop(store);
    let (_, loaded) = open(dir.path()).unwrap();
    assert_eq!(loaded.meta.as_deref(), Some(&b"2"[..]));
    assert_eq!(loaded.records, [record(2)]);
}

#[test]
fn a_store_that_released_its_cache_takes_further_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    for key in 1..=3 {
        store.write(&[key], [(vec![key], Some(vec![key]))]).unwrap();
        store.release_cache().unwrap();
        assert!(store.inner.lock().engine.db().is_err());
    }
    store.flush().unwrap();
    drop(store);
    let (_, loaded) = open(dir.path()).unwrap();
    assert_eq!(loaded.meta, Some(vec![3]));
    assert_eq!(loaded.records.len(), 3);
}

#[test]
fn a_large_record_is_stored_in_parts_and_leaves_none_behind() {
    let dir = tempfile::tempdir().unwrap();
    let value = |bytes: usize| Vec::from_iter((0..251).cycle().take(bytes));
    let neighbour = (b"kk".to_vec(), value(MAX_WHOLE_BYTES + 7));
    let (mut store, _) = open(dir.path()).unwrap();
    let change = (neighbour.0.clone(), Some(neighbour.1.clone()));
    store.write(b"1", [change]).unwrap();
    assert!(!store.has_unsplit_records());
    store.split_large_records();
    assert!(store.has_unsplit_records());
    let fetch_value = |_: &[u8]| Some(neighbour.1.clone());
    store
        .replace(b"1", [neighbour.clone()], fetch_value)
        .unwrap();

    let large = MAX_WHOLE_BYTES + 1;
    for bytes in [10, 3 * large, large, large, MAX_WHOLE_BYTES, large, 10] {
        store.split_large_records();
        store
            .write(b"2", [(b"k".to_vec(), Some(value(bytes)))])
            .unwrap();
        assert!(!store.has_unsplit_records());
        drop(store);
        let (opened, loaded) = open(dir.path()).unwrap();
        let expected = [(b"k".to_vec(), value(bytes)), neighbour.clone()];
        assert!(loaded.records == expected, "{bytes}");
        store = opened;
    }
    store.write(b"3", [(neighbour.0, None)]).unwrap();
    assert_eq!(store.inner.lock().index.record_count(), 1);
}
