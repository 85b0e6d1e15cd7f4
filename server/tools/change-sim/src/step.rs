//! The steps of a sequence. Each makes sense in any state, so that a failure can be shrunk by
//! leaving some out.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};

use krakend_domain::{CanarySelector, NodeCountOrPercent, RolloutAction, RolloutPolicy};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::content::{Content, Slot};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Actor {
    Admin,
    Ann,
    Bob,
    /// An operator's token without a terminal, as the chart's.
    Script,
    /// A token with the grant `publish`.
    Pipeline,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    None,
    /// An admin also overrides an enforced policy.
    Now,
    Override,
    /// Declares the failure that some contents cause.
    Expect,
    Retry,
    HaltOnFailure,
    EvenIfUnchanged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publication {
    pub actor: Actor,
    pub slot: Slot,
    pub content: Content,
    pub flag: Flag,
    pub if_changed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    None,
    /// No stored policy.
    Default,
    Canary,
    CanaryWithApproval,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enforcement {
    None,
    Policy,
    SecondPerson,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Approve,
    Reject,
    Cancel,
}

/// A `pick` chooses among what there is, modulo its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Publish(Publication),
    CheckAndPublish(Publication),
    /// Publishes the owner's serving content.
    Revert {
        actor: Actor,
        slot: Slot,
    },
    /// Publishes the content of an earlier request.
    Republish {
        actor: Actor,
        pick: usize,
    },
    RepeatJob {
        pick: usize,
    },
    Undo {
        actor: Actor,
        slot: Slot,
        names_serving: bool,
    },
    /// Rolls the fleet back to the version that is this far behind the newest, or to the serving one.
    Restore {
        actor: Actor,
        distance: Option<u64>,
    },
    Decide {
        actor: Actor,
        verdict: Verdict,
        pick: usize,
    },
    Steer {
        actor: Actor,
        action: RolloutAction,
    },
    ChangeGateway {
        actor: Actor,
    },
    Restart {
        actor: Actor,
    },
    SetPolicy(Policy),
    SetEnforcement(Enforcement),
    SetFreeze(bool),
    SetBillingTeam(bool),
    SetNodes(usize),
    SetTraffic(bool),
    /// The leader and the nodes take at most this many steps, in no time.
    Work(usize),
    WaitMinutes(u64),
    Prune,
    Failover,
    Backup,
    RestoreBackup,
}

impl Actor {
    pub const ALL: [Self; 5] = [
        Self::Admin,
        Self::Ann,
        Self::Bob,
        Self::Script,
        Self::Pipeline,
    ];
    const PEOPLE: [Self; 3] = [Self::Admin, Self::Ann, Self::Bob];

    pub fn is_person(self) -> bool {
        Self::PEOPLE.contains(&self)
    }
}

impl Policy {
    pub(crate) fn to_stored(self) -> Option<RolloutPolicy> {
        match self {
            Self::None => Some(RolloutPolicy::opt_out()),
            Self::Default => None,
            _ => Some(RolloutPolicy {
                canary: Some(CanarySelector::Size(NodeCountOrPercent::Nodes(1))),
                verify_s: Some(60),
                approval: Some(self == Self::CanaryWithApproval),
                ..RolloutPolicy::default()
            }),
        }
    }
}

impl Publication {
    pub fn plain(actor: Actor, slot: Slot, content: Content) -> Self {
        Self {
            actor,
            slot,
            content,
            flag: Flag::None,
            if_changed: false,
        }
    }

    pub fn overrides(self) -> bool {
        self.actor == Actor::Admin && matches!(self.flag, Flag::Now | Flag::Override)
    }
}

/// Each sequence uses only some kinds of steps and some contents, so that those meet often.
pub struct StepGenerator {
    pub random: StdRng,
    contents: Vec<Content>,
    is_used: HashMap<Discriminant<Step>, bool>,
}

impl StepGenerator {
    pub fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(3..12);
        let contents = (0..count).map(|_| Content(random.random_range(0..Content::COUNT)));
        Self {
            contents: contents.collect(),
            random,
            is_used: HashMap::new(),
        }
    }

    pub fn step(&mut self) -> Step {
        loop {
            let step = self.any_step();
            let is_basic = matches!(step, Step::Publish(_) | Step::WaitMinutes(_));
            let is_used = self.is_used.entry(discriminant(&step));
            if *is_used.or_insert_with(|| is_basic || self.random.random_bool(0.6)) {
                return step;
            }
        }
    }

    fn choose<T: Copy>(&mut self, options: &[T]) -> T {
        *options.choose(&mut self.random).expect("there are options")
    }

    fn slot(&mut self) -> Slot {
        use Slot::{Billing, Orders, Platform};
        self.choose(&[Platform, Platform, Orders, Orders, Billing])
    }

    fn policy(&mut self) -> Step {
        use Policy::{Canary, CanaryWithApproval, Default, None};
        Step::SetPolicy(self.choose(&[None, Default, Canary, Canary, CanaryWithApproval]))
    }

    fn enforcement(&mut self) -> Step {
        use Enforcement::{None, Policy, SecondPerson};
        Step::SetEnforcement(self.choose(&[None, None, Policy, SecondPerson]))
    }

    fn publication(&mut self) -> Publication {
        use Flag::{EvenIfUnchanged, Expect, HaltOnFailure, Now, Override, Retry};
        let actor = self.choose(&Actor::ALL);
        let slot = self.slot();
        let content = self.choose(&self.contents.clone());
        let mut flag = Flag::None;
        if self.random.random_bool(0.35) {
            flag = self.choose(&[Now, Now, Override, Expect, Expect, Retry]);
        } else if slot == Slot::Platform && self.random.random_bool(0.15) {
            flag = self.choose(&[HaltOnFailure, EvenIfUnchanged]);
        }
        Publication {
            actor,
            slot,
            content,
            flag,
            if_changed: !actor.is_person()
                && flag != EvenIfUnchanged
                && self.random.random_bool(0.7),
        }
    }

    /// A fleet with a first version, some teams and random rules.
    pub fn preamble(&mut self) -> Vec<Step> {
        let first = Publication::plain(Actor::Admin, Slot::Platform, Content(0));
        vec![
            Step::SetNodes(self.choose(&[0, 1, 2, 2, 3])),
            Step::Publish(first),
            Step::Work(1),
            Step::SetBillingTeam(self.random.random_bool(0.65)),
            self.policy(),
            self.enforcement(),
        ]
    }

    fn any_step(&mut self) -> Step {
        use RolloutAction::{Abort, Approve, Pause, Resume, Retry};
        let actor = self.choose(&Actor::ALL);
        let person = self.choose(&Actor::PEOPLE);
        let pick = self.random.random_range(0..12);
        match self.random.random_range(0..205) {
            0..36 => Step::Publish(self.publication()),
            36..44 => Step::CheckAndPublish(self.publication()),
            44..49 => Step::Revert {
                actor,
                slot: self.slot(),
            },
            49..57 => Step::Republish { actor, pick },
            57..65 => Step::RepeatJob { pick },
            65..79 => Step::Undo {
                actor,
                slot: self.slot(),
                names_serving: self.random.random_bool(0.2),
            },
            79..85 => Step::Restore {
                actor,
                distance: self.choose(&[None, None, Some(1), Some(1), Some(2), Some(4)]),
            },
            85..103 => Step::Decide {
                actor: person,
                verdict: Verdict::Approve,
                pick,
            },
            103..107 => Step::Decide {
                actor: person,
                verdict: self.choose(&[Verdict::Reject, Verdict::Cancel]),
                pick,
            },
            107..118 => Step::Steer {
                actor: self.choose(&[person, person, Actor::Script]),
                action: self.choose(&[Abort, Abort, Approve, Approve, Pause, Resume, Retry, Retry]),
            },
            118..120 => Step::ChangeGateway { actor: person },
            120 => Step::Restart { actor: person },
            121..123 => self.policy(),
            123..126 => self.enforcement(),
            126..133 => Step::SetFreeze(self.random.random_bool(0.5)),
            133..135 | 200..205 => Step::SetBillingTeam(self.random.random_bool(0.5)),
            135..138 => Step::SetNodes(self.choose(&[0, 1, 2, 3])),
            138..140 => Step::SetTraffic(self.random.random_bool(0.6)),
            140..144 => Step::Prune,
            144..146 => Step::Failover,
            146..148 => Step::Backup,
            148 => Step::RestoreBackup,
            149..172 => Step::Work(self.choose(&[1, 2, 3, 5, 8])),
            _ => Step::WaitMinutes(self.choose(&[0, 1, 3, 3, 3, 70])),
        }
    }
}
