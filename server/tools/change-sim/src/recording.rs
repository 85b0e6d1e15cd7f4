//! Records the logs of sequences with the hashes of their states, and replays them. Managers of
//! different releases compare such hashes, so a released level must keep producing them.

use krakend_domain::{ClusterState, LogEntry};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Append variants at the end: the position is the format of the recordings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LogItem {
    Entry(Box<LogEntry>),
    Hash([u8; 8]),
    Backup,
    RestoreBackup,
}

pub fn hash(state: &ClusterState) -> [u8; 8] {
    let mut hash = Sha256::new();
    for (key, value) in state.records() {
        hash.update(key);
        hash.update(value);
    }
    let digest = hash.finalize();
    std::array::from_fn(|index| digest[index])
}

pub fn encode(logs: &[Vec<LogItem>]) -> Vec<u8> {
    let bytes = postcard::to_vec(logs).expect("logs can be encoded");
    zstd::encode_all(bytes.as_slice(), 19).expect("memory can be compressed")
}

pub fn decode(file: &[u8]) -> Vec<Vec<LogItem>> {
    let bytes = zstd::decode_all(file).expect("a recording is compressed");
    postcard::from_bytes(&bytes).expect("every recorded command is still known")
}

/// Returns the number of hashes that were compared.
///
/// # Errors
/// The index of the entry after which the state differs from the recorded one.
pub fn replay(log: &[LogItem]) -> Result<usize, u64> {
    let mut state = ClusterState::default();
    let mut backup = ClusterState::default();
    let mut index = 0;
    let mut compared = 0;
    for item in log {
        match item {
            LogItem::Entry(entry) => {
                index += 1;
                state.apply(index, entry);
            }
            LogItem::Hash(recorded) if *recorded == hash(&state) => compared += 1,
            LogItem::Hash(_) => return Err(index),
            LogItem::Backup => {
                backup = ClusterState::from_records(state.records()).or(Err(index))?
            }
            LogItem::RestoreBackup => state = backup.clone(),
        }
    }
    Ok(compared)
}
