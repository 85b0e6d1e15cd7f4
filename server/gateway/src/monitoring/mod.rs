//! The statistics of all requests, and the samples of failed and slow ones.

pub mod inputs;
pub mod samples;
pub mod statistics;
