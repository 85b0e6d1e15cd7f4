//! A few sequences of `cargo xtask sim changes`.

use krakend_change_sim::{Levels, PlantedFault, Promise, Sequence, recording};

#[test]
fn the_first_sequences_keep_every_promise() {
    for seed in 0..150 {
        let found = Sequence::generate(seed, Levels::Newest, None)
            .run()
            .violations;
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
    ] {
        let is_found = (0..500).any(|seed| {
            let result = Sequence::generate(seed, Levels::Newest, Some(fault)).run();
            result.violations.contains_key(&promise)
        });
        assert!(is_found, "{fault:?} breaks {promise:?}");
    }
}

#[test]
fn the_model_finds_the_faults_of_the_released_level() {
    for (promise, seed) in [
        (Promise::NothingReturnsUnasked, 69),
        (Promise::ApprovalIsRequired, 5),
        (Promise::NobodyApprovesOwnContent, 210),
        (Promise::DeclarationsCanBeApproved, 0),
        (Promise::ReviewBlocksNobody, 0),
        (Promise::FreezeHoldsPipelines, 791),
        (Promise::OwnerCanUndo, 1),
        (Promise::UndoIsExact, 3),
        (Promise::UrgentFixGoesFirst, 8),
        (Promise::FailedContentIsBarred, 419),
        (Promise::RepeatedJobChangesNothing, 12),
        (Promise::CheckPredictsPublish, 1),
    ] {
        let found = Sequence::generate(seed, Levels::Released, None)
            .run()
            .violations;
        assert!(
            found.contains_key(&promise),
            "seed {seed}: {promise:?} is not in {found:?}"
        );
    }
}

#[test]
fn a_failure_is_shrunk_to_a_few_steps() {
    let sequence = Sequence::generate(3, Levels::Released, None);
    assert!(sequence.step_count() > 25);
    let shrunk = sequence.shrink(Promise::UndoIsExact);
    assert!(shrunk.step_count() <= 8, "{shrunk}");
    assert!(shrunk.run().violations.contains_key(&Promise::UndoIsExact));
}

/// The recording is never regenerated.
#[test]
fn logs_of_the_released_level_replay_to_their_hashes() {
    let logs = recording::decode(include_bytes!("../recordings/level-13.zst"));
    let mut compared = 0;
    for (seed, log) in logs.iter().enumerate() {
        match recording::replay(log) {
            Ok(hashes) => compared += hashes,
            Err(index) => panic!("seed {seed}: the state differs after entry {index}"),
        }
    }
    assert!(compared > 5_000, "{compared}");
}
