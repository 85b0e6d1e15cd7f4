//! A few sequences of `cargo xtask sim changes`.

use krakend_change_sim::{PlantedFault, Promise, Sequence, recording};

#[test]
fn the_first_sequences_keep_every_promise() {
    // Each of these has found a fault of the product.
    let regressions = [
        2_952,
        3_523,
        4_533,
        5_931,
        7_028,
        11_000,
        13_706,
        299_800_703,
        706_004_983,
        832_918_688,
        833_004_523,
        1_560_709_638,
        1_560_721_213,
        2_960_935_455,
        3_778_092_679,
    ];
    for seed in (0..150).chain(regressions) {
        let found = Sequence::generate(seed, None).run().violations;
        assert!(
            found.is_empty(),
            "`cargo xtask sim changes --seed {seed}`: {found:?}"
        );
    }
}

#[test]
fn the_model_finds_each_planted_fault() {
    for (fault, promise) in [
        (
            PlantedFault::PipelinesCountAsPeople,
            Promise::FreezeHoldsPipelines,
        ),
        (PlantedFault::AllInputsLookAlike, Promise::Accounted),
        (
            PlantedFault::EveryPublicationIsARetry,
            Promise::FailedContentIsBarred,
        ),
        (
            PlantedFault::ApproverIsMistaken,
            Promise::NobodyApprovesOwnContent,
        ),
        (
            PlantedFault::UndoRestoresTheWholeVersion,
            Promise::UndoIsExact,
        ),
        (
            PlantedFault::AllSourcesLookAlike,
            Promise::OnlyProvenSourcesPass,
        ),
        (
            PlantedFault::AllSourcesLookAlike,
            Promise::ProvenSourcesPass,
        ),
    ] {
        let is_found = (0..500).any(|seed| {
            let result = Sequence::generate(seed, Some(fault)).run();
            result.violations.contains_key(&promise)
        });
        assert!(is_found, "{fault:?} breaks {promise:?}");
    }
}

#[test]
fn a_failure_is_shrunk_to_a_few_steps() {
    let fault = Some(PlantedFault::UndoRestoresTheWholeVersion);
    let mut sequences = (0..500).map(|seed| Sequence::generate(seed, fault));
    let sequence = sequences
        .find(|sequence| {
            sequence
                .run()
                .violations
                .contains_key(&Promise::UndoIsExact)
        })
        .unwrap();
    assert!(sequence.step_count() > 20);
    let shrunk = sequence.shrink(Promise::UndoIsExact);
    assert!(shrunk.step_count() <= 8, "{shrunk}");
    assert!(shrunk.run().violations.contains_key(&Promise::UndoIsExact));
}

/// The recordings are never regenerated.
#[test]
fn logs_of_the_released_levels_replay_to_their_hashes() {
    let recordings: [(u32, &[u8]); _] = [
        (13, include_bytes!("../recordings/level-13.zst")),
        (14, include_bytes!("../recordings/level-14.zst")),
    ];
    for (level, file) in recordings {
        let mut compared = 0;
        for (seed, log) in recording::decode(file).iter().enumerate() {
            match recording::replay(log) {
                Ok(hashes) => compared += hashes,
                Err(index) => {
                    panic!("level {level}, seed {seed}: the state differs after entry {index}")
                }
            }
        }
        assert!(compared > 5_000, "{compared}");
    }
}
