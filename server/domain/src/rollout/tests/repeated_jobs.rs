//! Tests that a job which runs again undoes no rollback, and ends nobody's fix.

use super::*;
use crate::{
    ChangeCommand, ChangeContent, ChangeKind, ChangeRequest, ComposedVersion, ContentDigests,
    Decision, Owner, Proposal, Submitter,
};

const JOB: &str = "ci";
const PERSON: &str = "maria";

fn publication(author: &str, content: u8) -> ChangeRequest {
    let mut request = ChangeRequest::new(ChangeKind::Publish(Owner::Platform), author);
    request.digests = ContentDigests::of_whole(Digest([content; 32]));
    request.options.attended = author == PERSON;
    request
}

fn urgent(mut request: ChangeRequest) -> ChangeRequest {
    request.options.urgent = Some("outage".into());
    request
}

impl TestFleet {
    /// Checks and proposes the request, as a manager does.
    fn send(&mut self, request: ChangeRequest) -> Result<(), CommandError> {
        let fleet = fleet();
        let publication = VersionPublication {
            fleet: fleet.clone(),
            parent: self
                .state
                .newest_version(&fleet)
                .map(|newest| newest.digest),
            digest: request.digests.part,
            body: Bytes::from_static(b"body"),
            size_bytes: 4,
            author: request.author.clone(),
            message: String::new(),
        };
        let content = ChangeContent::Document(Box::new(ComposedVersion {
            publication,
            upload: None,
            files: None,
        }));
        let submitter = Submitter::default();
        let proposal = Proposal::new(&self.state, &fleet, &request, &submitter, &content);
        if !matches!(proposal.decide()?, Decision::Unchanged(_)) {
            proposal.ensure_nothing_overwritten()?;
        }
        let request = Box::new(request);
        self.apply(ChangeCommand::Submit { request, content }.in_fleet(&fleet))?;
        self.settle();
        Ok(())
    }

    fn return_to_first_version(&mut self) {
        let request = ChangeRequest {
            kind: ChangeKind::Restore(1),
            ..publication(PERSON, 1)
        };
        self.send(request).expect("rolled back");
    }
}

#[test]
fn rolled_back_content_returns_only_with_a_retry() {
    for job in [publication(JOB, 2), urgent(publication(JOB, 2))] {
        let mut world = TestFleet::new(2, None);
        world.send(job.clone()).expect("published");
        world.return_to_first_version();
        assert!(matches!(
            world.send(job.clone()),
            Err(CommandError::BarredContent(_))
        ));
        let retry = ChangeRequest {
            is_retry: true,
            ..job
        };
        world.send(retry).expect("retried");
        world.send(publication(JOB, 3)).expect("published");
        world.send(publication(JOB, 2)).expect("no longer barred");
    }
}

#[test]
fn a_second_rollback_has_no_default_target() {
    let mut world = TestFleet::new(2, None);
    for content in [2, 3] {
        world.send(publication(JOB, content)).expect("published");
    }
    let rollback = ChangeRequest {
        kind: ChangeKind::Restore(2),
        ..publication(PERSON, 2)
    };
    world.send(rollback).expect("rolled back");
    let fleet = fleet();
    assert!(world.state.rollback_candidates(&fleet).next().is_none());
}

#[test]
fn a_repeated_job_leaves_an_urgent_fix_until_its_files_have_it() {
    // The job's content is that of the first version, so its first run leaves no record.
    for content in [1, 2] {
        let mut world = TestFleet::new(2, None);
        world.send(publication(JOB, content)).expect("published");
        world.send(urgent(publication(PERSON, 3))).expect("fixed");
        world.send(publication(JOB, content)).expect_err("refused");
        world.send(publication(JOB, 4)).expect("new content");
        world.send(publication(JOB, content)).expect("a revert");
    }
}

#[test]
fn a_repeated_job_replaces_an_ordinary_change_only_once_that_serves() {
    let mut world = TestFleet::new(2, Some(canary_of_one()));
    world.send(publication(JOB, 2)).expect("published");
    world.run_healthy(130);
    world.send(publication(PERSON, 3)).expect("published");
    world.send(publication(JOB, 2)).expect_err("refused");
    world.run_healthy(130);
    world.send(publication(JOB, 2)).expect("published");
}

#[test]
fn in_a_freeze_no_job_ends_a_person_s_rollout() {
    let mut world = TestFleet::new(2, Some(canary_of_one()));
    world.apply_ok(Command::SetFreeze {
        fleet: fleet(),
        reason: Some("incident".into()),
        by: PERSON.into(),
    });
    world.send(publication(PERSON, 2)).expect("published");
    world.send(publication(JOB, 1)).expect_err("refused");
    assert_eq!(world.rollout().phase, RolloutPhase::Verifying);
}
