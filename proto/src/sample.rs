//! Encodes and decodes the statistics samples that nodes send to the managers.

use krakend_domain::InputReport;
use krakend_domain::StatisticsSample;
use prost::Message;

use crate::node::{AccessReport, ApiKeyUsage};

/// The format version. An encoded sample is this byte followed by postcard data.
const FORMAT: u8 = 1;
/// The largest sample that is accepted. It allows for about 4,000 endpoints and as many backends, and fits into a log entry.
pub const MAX_SAMPLE_BYTES: usize = 2 << 20;
/// The limit for the input reports of one batch.
pub const MAX_INPUTS_BYTES: usize = 256 << 10;
const INPUTS_FORMAT: u8 = 1;

/// A sample cannot be decoded. The sending node retains the sample and reports the error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SampleError {
    #[error("a sample of {0} bytes is longer than {MAX_SAMPLE_BYTES}")]
    TooLong(usize),
    #[error("a sample of format {0} comes from a newer node: update the managers first")]
    Newer(u8),
    #[error("a sample cannot be read: {0}")]
    Malformed(String),
}

/// A sample, with what follows it in its encoding.
#[derive(Debug)]
pub struct ServedSample {
    pub sample: StatisticsSample,
    /// The generation that was served throughout the sample.
    pub generation: Option<u64>,
    /// The requests with API keys since the previous sample.
    pub usage: Vec<ApiKeyUsage>,
}

/// Encodes a sample for the wire and for the node's spool.
pub fn encode_sample(sample: &StatisticsSample) -> Vec<u8> {
    let mut out = vec![FORMAT];
    if let Ok(bytes) = postcard::to_vec(sample) {
        out.extend(bytes);
    }
    out
}

/// Like [`encode_sample`], but appends the generation of the single order that was served throughout the sample. Managers of the
/// first release ignore these trailing bytes.
pub fn encode_served_sample(sample: &StatisticsSample, generation: u64) -> Vec<u8> {
    let mut out = encode_sample(sample);
    out.extend(generation.to_le_bytes());
    out
}

/// Encodes usage to follow the output of [`encode_served_sample`]. Managers of release 0.4 ignore it.
pub fn encode_sample_usage(usage: Vec<ApiKeyUsage>) -> Vec<u8> {
    let report = AccessReport {
        usage,
        ..AccessReport::default()
    };
    report.encode_to_vec()
}

/// Decodes the output of [`encode_sample`].
pub fn decode_sample(bytes: &[u8]) -> Result<StatisticsSample, SampleError> {
    decode_served_sample(bytes).map(|served| served.sample)
}

/// Decodes a sample and, if present, its generation and usage.
pub fn decode_served_sample(bytes: &[u8]) -> Result<ServedSample, SampleError> {
    if bytes.len() > MAX_SAMPLE_BYTES {
        return Err(SampleError::TooLong(bytes.len()));
    }
    match bytes.split_first() {
        Some((&FORMAT, rest)) => {
            let (sample, rest) = postcard::take_from_bytes(rest)
                .map_err(|error| SampleError::Malformed(error.to_string()))?;
            let report = AccessReport::decode(rest.get(size_of::<u64>()..).unwrap_or_default())
                .map_err(|error| SampleError::Malformed(error.to_string()))?;
            Ok(ServedSample {
                sample,
                generation: rest.first_chunk().copied().map(u64::from_le_bytes),
                usage: report.usage,
            })
        }
        Some((&other, _)) => Err(SampleError::Newer(other)),
        None => Err(SampleError::Malformed("it is empty".into())),
    }
}

pub fn encode_inputs(reports: &[InputReport]) -> Vec<u8> {
    if reports.is_empty() {
        return Vec::new();
    }
    let mut bytes = vec![INPUTS_FORMAT];
    if postcard::to_extend(reports, &mut bytes).is_err() {
        return Vec::new();
    }
    bytes
}

/// Returns no reports for a format that it cannot read: missing counts mean "unknown".
pub fn decode_inputs(bytes: &[u8]) -> Vec<InputReport> {
    match bytes.split_first() {
        Some((&INPUTS_FORMAT, rest)) if rest.len() <= MAX_INPUTS_BYTES => {
            postcard::from_bytes(rest).unwrap_or_default()
        }
        _ => Vec::new(),
    }
}
