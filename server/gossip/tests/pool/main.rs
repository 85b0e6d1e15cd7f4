//! Tests pools of gossip members, in virtual time and on loopback.

mod earlier_run;
mod loopback;
mod memory;
mod moved;
mod rounds;
mod simulation;
mod virtual_time;
