//! The file `access-list`: the whole list, followed by its later changes, so that a change costs one small write.
//!
//! After a header, each frame has its length, the checksum of that, the checksum of its content, and an update in postcard's
//! encoding. The length has its own checksum, so that damage to it is not taken for an append that a crash has cut off.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;

use krakend_domain::Digest;

use super::replica::{AccessCursor, AccessReplica, AccessUpdate};
use crate::disk::{self, DiskError};

const HEADER: &[u8] = b"krakend-node access list 1\n";

/// A replica as it was read from its file.
#[derive(Default)]
pub struct LoadedReplica {
    pub replica: AccessReplica,
    /// The replica then has no keys, because the damaged part may have revoked any of them.
    pub is_damaged: bool,
}

/// Encodes the current state of these entries.
pub fn encode_frame<'d>(
    replica: &AccessReplica,
    digests: impl Iterator<Item = &'d Digest>,
) -> Vec<u8> {
    let update = AccessUpdate {
        cursor: replica.cursor.clone(),
        is_full: false,
        is_reverted: false,
        forbids_community_edition: replica.forbids_community_edition,
        entries: digests
            .filter_map(|it| replica.entries.get(it))
            .cloned()
            .collect(),
    };
    // Encoding these types into memory cannot fail.
    let content = postcard::to_vec(&(update, &replica.retained)).unwrap_or_default();
    let length = (content.len() as u32).to_le_bytes();
    let checksums = [&length[..], &content].map(|it| crc32fast::hash(it).to_le_bytes());
    [&length, checksums.as_flattened(), &content].concat()
}

pub fn encode_file(replica: &AccessReplica) -> Vec<u8> {
    [HEADER, &encode_frame(replica, replica.entries.keys())].concat()
}

pub fn append(path: &Path, frame: &[u8]) -> Result<(), DiskError> {
    let appending = || {
        let mut file = OpenOptions::new().append(true).open(path)?;
        file.write_all(frame)?;
        file.sync_data()
    };
    disk::run_blocking(appending).map_err(DiskError::at(path))
}

pub fn decode(bytes: &[u8]) -> LoadedReplica {
    let mut replica = AccessReplica::default();
    let is_damaged = read_frames(bytes, &mut replica).is_none();
    if is_damaged {
        replica.entries.retain(|_, it| it.key_name().is_none());
        replica
            .retained
            .retain(|it| replica.entries.contains_key(it));
        replica.cursor = AccessCursor::default();
    }
    LoadedReplica {
        replica,
        is_damaged,
    }
}

/// Returns `None` if the file is damaged. A last frame that is cut short was never confirmed, and is ignored.
fn read_frames(bytes: &[u8], replica: &mut AccessReplica) -> Option<()> {
    let mut rest = bytes.strip_prefix(HEADER)?;
    let is_valid = |data: &[u8], checksum: &[u8]| crc32fast::hash(data).to_le_bytes() == checksum;
    while let Some((head, after)) = rest.split_first_chunk::<12>() {
        // After a crash, some file systems have the new size of a file without its data.
        if rest.iter().all(|it| *it == 0) {
            break;
        }
        let length = head.first_chunk().filter(|it| is_valid(*it, &head[4..8]))?;
        let Some((content, after)) = after.split_at_checked(u32::from_le_bytes(*length) as usize)
        else {
            break;
        };
        let content = Some(content).filter(|it| is_valid(it, &head[8..]))?;
        let (update, retained): (AccessUpdate, BTreeSet<Digest>) =
            postcard::from_bytes(content).ok()?;
        replica
            .entries
            .extend(update.entries.into_iter().map(|it| (it.digest, it)));
        (replica.cursor, replica.retained) = (update.cursor, retained);
        replica.forbids_community_edition = update.forbids_community_edition;
        rest = after;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::super::replica::tests::{active, key, revocation, update};
    use super::*;

    /// A file in which a second frame revokes key 1, and the length of the first.
    fn file() -> (Vec<u8>, usize) {
        let mut replica = AccessReplica::default();
        replica.apply(
            update(
                1,
                3,
                true,
                vec![key(1, None), key(2, None), revocation(3, None)],
            ),
            100,
        );
        let first = encode_file(&replica);
        let changes = replica.apply(update(1, 4, false, vec![key(1, Some(50))]), 100);
        (
            [&first[..], &encode_frame(&replica, changes.stored.iter())].concat(),
            first.len(),
        )
    }

    #[test]
    fn an_append_that_a_crash_cut_off_leaves_the_previous_state() {
        let (file, first) = file();
        for end in first..=file.len() {
            let LoadedReplica {
                replica,
                is_damaged,
            } = decode(&file[..end]);
            let expected = if end == file.len() {
                (4, vec![2, 3])
            } else {
                (3, vec![1, 2, 3])
            };
            assert!(!is_damaged && replica.forbids_community_edition, "{end}");
            assert_eq!(
                (replica.cursor.revision, active(&replica)),
                expected,
                "{end}"
            );
        }
    }

    #[test]
    fn no_damaged_byte_revives_a_key() {
        let (file, first) = file();
        for index in 0..file.len() {
            let mut damaged = file.clone();
            damaged[index] ^= 0x10;
            let LoadedReplica {
                replica,
                is_damaged,
            } = decode(&damaged);
            assert!(
                is_damaged && replica.cursor == AccessCursor::default(),
                "{index}"
            );
            assert_eq!(
                active(&replica),
                Vec::from_iter((index >= first).then_some(3)),
                "{index}"
            );
        }
    }
}
