//! Threads, memory budgets, JSON and other tools that know nothing of HTTP or of a configuration.

pub mod backend_labels;
pub mod cache_budget;
pub mod clock;
pub mod cores;
pub mod error_chain;
pub mod event_loop;
pub mod gob;
pub mod holder;
pub mod interrupt;
pub mod json;
pub mod memory_budget;
pub mod open_files;
pub mod truncated_message;
pub mod weak_registry;
pub mod working_memory;
pub mod yield_budget;
