//! Black-box tests: they start the real programs and see them from outside. One program for all of them, because each would link for
//! as long as the programs do.
//!
//! `cargo test -p jepsen-like-tests --test all NAME::` runs those of one file.

// What they share.
mod common;
mod demand;
mod group;
mod operator;
mod page;
mod pool;
mod staged;
mod traffic;

mod access;
mod addresses;
mod answers;
mod api;
mod backup;
mod bad_input;
mod busy;
mod clones;
mod compared;
mod contract;
mod crowd;
mod damage;
mod dashboard;
mod dashboard_actions;
mod dashboard_failover;
mod dashboard_nodes;
mod dashboard_rare;
mod dashboard_readers;
mod dashboard_versions;
mod embedded;
mod exactly_once;
mod faults;
mod following;
mod fresh;
mod full_disk;
mod haproxy;
mod hosts;
mod https;
mod judged;
mod keyring;
mod killed;
mod krakend;
mod krakend_operations;
mod large_documents;
mod leader_dies;
mod leader_stops;
mod lease;
mod lease_faults;
mod licence;
mod lost_endpoints;
mod measurements;
mod members;
mod mixed_versions;
mod moving_in;
mod operations;
mod operations_versions;
mod packages;
mod prometheus;
mod reads_and_writes;
mod recover_crash;
mod reload;
mod rollouts;
mod rollouts_judged;
mod scheduled_backups;
mod seat_faults;
mod seats;
mod secret_rotation;
mod settings;
mod silent;
mod standalone;
mod streams;
mod systemd;
mod wrong_clock;
