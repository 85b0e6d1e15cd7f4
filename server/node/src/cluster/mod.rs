//! Leader discovery: gossip membership, the choice of the next manager to contact, and backoff.

mod backoff;
mod dialer;
mod gossip;
mod manager_selector;
mod member_query;

pub use backoff::RetryBackoff;
pub use dialer::{NodeDialer, dial_first};
pub use gossip::GossipMembership;
pub use manager_selector::{ConnectionPlan, ManagerSelector, has_newer_leader};
pub use member_query::query_known_members;
