//! The protobuf schemas between nodes and managers and among managers, and their conversions to domain types.

mod access;
mod frame;
mod sample;
mod statistics_parts;
mod upload_delay;

/// The gRPC service that managers offer to nodes on 7000/tcp.
pub mod node {
    #![allow(missing_docs, clippy::all, clippy::pedantic)]
    tonic::include_proto!("krakend.node.v1");
}

/// The gRPC service that managers offer to each other on 7001/tcp.
pub mod manager {
    #![allow(missing_docs, clippy::all, clippy::pedantic)]
    tonic::include_proto!("krakend.manager.v1");
}

mod convert;
pub mod join;
mod lease;
pub mod tls;

pub use convert::{FieldLengthError, digest_from, uuid_from};
pub use lease::{LeaseClaims, LeaseError};
pub use sample::{
    MAX_INPUTS_BYTES, MAX_SAMPLE_BYTES, SampleError, ServedSample, decode_inputs, decode_sample,
    decode_served_sample, encode_inputs, encode_sample, encode_sample_usage, encode_served_sample,
};
pub use statistics_parts::StatisticsAssembler;
pub use upload_delay::{MAX_UPLOAD_DELAY, time_until_upload};
