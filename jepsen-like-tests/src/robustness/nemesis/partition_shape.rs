//! The shapes of network partitions, and the links that each one cuts.

use std::collections::BTreeSet;

use crate::robustness::host::LinkCut;

/// The topology of a network partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionShape {
    /// Two groups; the victim is in the smaller one.
    Halves,
    /// The victim is isolated from all other hosts.
    Alone,
    /// Two groups that only the victim connects.
    Bridge,
    /// The victim can send packets, but receives none.
    Deaf,
    /// The victim can receive packets, but all that it sends are dropped.
    Mute,
}

impl PartitionShape {
    pub const ALL: [Self; 5] = [
        Self::Halves,
        Self::Alone,
        Self::Bridge,
        Self::Deaf,
        Self::Mute,
    ];

    /// Returns the links that this shape cuts among `hosts` hosts.
    pub fn cuts(self, victim: usize, hosts: usize) -> BTreeSet<LinkCut> {
        let all = || (0..hosts).flat_map(move |from| (0..hosts).map(move |to| (from, to)));
        // Number the hosts cyclically from the victim, so that the groups are relative to it.
        let position = |host: usize| (host + hosts - victim) % hosts;
        let is_cut = |(from, to): &LinkCut| {
            let (from_position, to_position) = (position(*from), position(*to));
            from != to
                && match self {
                    Self::Halves => (from_position < hosts / 2) != (to_position < hosts / 2),
                    Self::Alone => from_position == 0 || to_position == 0,
                    Self::Bridge => {
                        from_position != 0
                            && to_position != 0
                            && (from_position <= hosts / 2) != (to_position <= hosts / 2)
                    }
                    Self::Deaf => to_position == 0,
                    Self::Mute => from_position == 0,
                }
        };
        all().filter(is_cut).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bridge_connects_both_sides_and_they_do_not_meet() {
        for hosts in [3, 4, 5] {
            let cuts = PartitionShape::Bridge.cuts(1, hosts);
            assert!(!cuts.is_empty());
            assert!(
                cuts.iter().all(|(from, to)| *from != 1 && *to != 1),
                "{cuts:?}"
            );
        }
        assert_eq!(
            PartitionShape::Bridge.cuts(0, 3),
            BTreeSet::from([(1, 2), (2, 1)])
        );
    }

    #[test]
    fn halves_leave_a_majority_connected() {
        let cuts = PartitionShape::Halves.cuts(2, 5);
        assert_eq!(cuts.len(), 12);
        assert!(!cuts.contains(&(2, 3)) && cuts.contains(&(2, 4)) && cuts.contains(&(4, 2)));
    }

    #[test]
    fn one_way_cuts_are_one_way() {
        assert_eq!(
            PartitionShape::Deaf.cuts(0, 3),
            BTreeSet::from([(1, 0), (2, 0)])
        );
        assert_eq!(
            PartitionShape::Mute.cuts(0, 3),
            BTreeSet::from([(0, 1), (0, 2)])
        );
    }

    #[test]
    fn nobody_is_cut_off_from_itself() {
        for shape in PartitionShape::ALL {
            assert!(shape.cuts(0, 3).iter().all(|(from, to)| from != to));
        }
    }
}
