//! The fault tester: managers on separate hosts under seeded faults, and checkers for the clients' histories.

pub mod robustness;

pub use krakend_scenario::*;
