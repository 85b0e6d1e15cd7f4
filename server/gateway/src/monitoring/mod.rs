//! The statistics of all requests, and the samples of failed and slow ones.

pub mod samples;
pub mod statistics;
