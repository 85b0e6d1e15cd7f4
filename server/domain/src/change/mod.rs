//! A change of what a fleet serves, whoever owns it.

mod request;

pub use request::{
    ChangeContent, ChangeEffect, ChangeId, ChangeKind, ChangeReceipt, ChangeRequest, Commit,
    ContentDigests, Owner, Repetition,
};
