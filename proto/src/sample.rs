use krakend_domain::StatisticsSample;

/// Format of an encoded sample: this byte, then postcard.
const FORMAT: u8 = 1;
/// Largest sample that is accepted: with a thousand endpoints and as many backends, half a KiB for the latencies of each. It fits into
/// a log entry.
pub const MAX_SAMPLE_BYTES: usize = 2 << 20;

/// A sample that cannot be read. The sender keeps it and says so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SampleError {
    #[error("a sample of {0} bytes is longer than {MAX_SAMPLE_BYTES}")]
    TooLong(usize),
    #[error("a sample of format {0} comes from a newer node: update the managers first")]
    Newer(u8),
    #[error("a sample cannot be read: {0}")]
    Malformed(String),
}

/// The sample's bytes on the wire and in the node's spool.
pub fn encode_sample(sample: &StatisticsSample) -> Vec<u8> {
    let mut out = vec![FORMAT];
    if let Ok(bytes) = postcard::to_stdvec(sample) {
        out.extend(bytes);
    }
    out
}

/// As [`encode_sample`], with the generation of the one order that served from the sample's start to its end. Managers of the
/// first release do not read so far.
pub fn encode_served_sample(sample: &StatisticsSample, generation: u64) -> Vec<u8> {
    let mut out = encode_sample(sample);
    out.extend(generation.to_le_bytes());
    out
}

/// Reads what [`encode_sample`] wrote.
pub fn decode_sample(bytes: &[u8]) -> Result<StatisticsSample, SampleError> {
    decode_served_sample(bytes).map(|(sample, _)| sample)
}

/// The sample, and the generation that served where it names one.
pub fn decode_served_sample(bytes: &[u8]) -> Result<(StatisticsSample, Option<u64>), SampleError> {
    if bytes.len() > MAX_SAMPLE_BYTES {
        return Err(SampleError::TooLong(bytes.len()));
    }
    match bytes.split_first() {
        Some((&FORMAT, rest)) => {
            let (sample, rest) = postcard::take_from_bytes(rest)
                .map_err(|error| SampleError::Malformed(error.to_string()))?;
            Ok((sample, rest.first_chunk().copied().map(u64::from_le_bytes)))
        }
        Some((&other, _)) => Err(SampleError::Newer(other)),
        None => Err(SampleError::Malformed("it is empty".into())),
    }
}
