//! Encodes the bins of a latency sketch without their keys. It is a stored format.
//!
//! The bins from the first non-empty one on form groups of eight. All counts of a group have the same number of bits, so a group
//! of `n`-bit counts takes `n` bytes. The layout is: the number of groups, the first key, a four-bit width code for each group,
//! and the groups.

use super::packed::{WindowReader, put_varint, unzigzag, zigzag};

const GROUP_BINS: usize = 8;
/// The bits of a count, by width code.
const WIDTHS: [usize; 16] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 12, 14, 16, 32, 64];
/// Bins that span more keys than this are not encoded. Sketches span at most 2,601.
const MAX_SPAN: i64 = 4_096;

/// Appends the encoded bins, which must be sorted by key. Returns `None` if there are none, or if they span too many keys.
pub(super) fn encode(bins: &[(i64, u64)], out: &mut Vec<u8>) -> Option<()> {
    let first_key = bins.first()?.0;
    let span = bins.last()?.0.checked_sub(first_key)?;
    if !(0..MAX_SPAN).contains(&span) {
        return None;
    }
    let mut groups = vec![[0; GROUP_BINS]; span as usize / GROUP_BINS + 1];
    for (key, count) in bins {
        let offset = usize::try_from(key - first_key).ok()?;
        *groups.as_flattened_mut().get_mut(offset)? = *count;
    }
    put_varint(out, groups.len() as u64);
    put_varint(out, zigzag(first_key));
    let codes_start = out.len();
    out.resize(codes_start + groups.len().div_ceil(2), 0);
    for (index, group) in groups.iter().enumerate() {
        let all_bits = group.iter().fold(0, |bits, count| bits | count);
        let needed = (u64::BITS - all_bits.leading_zeros()) as usize;
        let code = WIDTHS.partition_point(|width| *width < needed);
        out[codes_start + index / 2] |= (code as u8) << (index % 2 * 4);
        write_group(group, WIDTHS[code], out);
    }
    Some(())
}

fn write_group(group: &[u64; GROUP_BINS], width: usize, out: &mut Vec<u8>) {
    if width > 16 {
        for count in group {
            out.extend(&count.to_le_bytes()[..width / 8]);
        }
        return;
    }
    let mut bits = 0_u128;
    for (index, count) in group.iter().enumerate() {
        bits |= u128::from(*count) << (index * width);
    }
    out.extend(&bits.to_le_bytes()[..width]);
}

/// Encoded bins, ready to be added to an array of counts.
pub(super) struct DenseBins<'a> {
    pub first_key: i64,
    group_count: usize,
    codes: &'a [u8],
    groups: &'a [u8],
}

impl<'a> DenseBins<'a> {
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = WindowReader(bytes);
        let group_count = reader.varint()?;
        let first_key = unzigzag(reader.varint()?);
        let codes = reader.take(group_count.div_ceil(2))?;
        Some(Self {
            first_key,
            group_count: group_count as usize,
            codes,
            groups: reader.0,
        })
    }

    /// The number of bins from the first key on, including empty ones.
    pub fn span(&self) -> usize {
        self.group_count * GROUP_BINS
    }

    /// Adds the counts to `sums`, which starts at the first key and has [`Self::span`] elements.
    pub fn add_to(&self, sums: &mut [u64]) {
        let mut rest = self.groups;
        for (index, sums) in sums.as_chunks_mut::<GROUP_BINS>().0.iter_mut().enumerate() {
            let code = (self.codes[index / 2] >> (index % 2 * 4)) & 0xf;
            let width = WIDTHS[usize::from(code)];
            add_group(rest, width, sums);
            rest = rest.get(width..).unwrap_or_default();
        }
    }
}

/// Adds the group at the start of `bytes`.
#[inline]
fn add_group(bytes: &[u8], width: usize, sums: &mut [u64; GROUP_BINS]) {
    match width {
        0 => {}
        1..=8 => {
            let mut bits = u64::from_le_bytes(padded(bytes));
            for sum in sums {
                *sum += bits & ((1 << width) - 1);
                bits >>= width;
            }
        }
        9..=16 => {
            let mut bits = u128::from_le_bytes(padded(bytes));
            for sum in sums {
                *sum += bits as u64 & ((1 << width) - 1);
                bits >>= width;
            }
        }
        _ => {
            for (sum, count) in sums.iter_mut().zip(bytes.chunks_exact(width / 8)) {
                *sum += u64::from_le_bytes(padded(count));
            }
        }
    }
}

/// Returns the first `N` bytes, followed by zeros if there are fewer.
#[inline]
fn padded<const N: usize>(bytes: &[u8]) -> [u8; N] {
    if let Some(first) = bytes.first_chunk() {
        return *first;
    }
    let mut padded = [0; N];
    padded[..bytes.len()].copy_from_slice(bytes);
    padded
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn counts_of_every_width_round_trip(
            counts in prop::collection::btree_map(-1_100..1_500_i64, (any::<u64>(), 0..64_u32), 1..60),
        ) {
            let bins = counts.into_iter().map(|(key, (count, shift))| (key, (count >> shift).max(1)));
            let bins: Vec<_> = bins.collect();
            let mut encoded = Vec::new();
            encode(&bins, &mut encoded).unwrap();
            let dense = DenseBins::parse(&encoded).unwrap();
            let mut sums = vec![0; dense.span()];
            dense.add_to(&mut sums);
            let decoded = (dense.first_key..).zip(sums).filter(|(_, count)| *count > 0);
            prop_assert_eq!(decoded.collect::<Vec<_>>(), bins);
        }
    }
}
