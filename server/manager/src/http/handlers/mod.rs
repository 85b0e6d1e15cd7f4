//! Request handlers, one module for each API resource. The route table is in the parent module.

pub mod assets;
pub mod audit;
pub mod bundles;
pub mod clock;
pub mod configuration;
pub mod cookie;
pub mod difference;
pub mod discovery;
pub mod events;
pub mod feature_level;
pub mod fleets;
pub mod group;
pub mod join_tokens;
pub mod keyring;
pub mod licensing;
pub mod managers;
pub mod measurements;
pub mod nodes;
pub mod operations;
pub mod restart;
pub mod rollout;
pub mod secret;
pub mod snapshot;
pub mod staged;
pub mod statistics;
pub mod tokens;
