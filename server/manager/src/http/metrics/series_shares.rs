//! Divides a limited number of series among fleets.

/// Returns each fleet's share. A fleet gets all that it wants or as much as any other, and what small fleets leave goes to the
/// large ones.
pub(super) fn fair_shares(wanted: &[usize], total: usize) -> Vec<usize> {
    let mut smallest_first: Vec<_> = (0..wanted.len()).collect();
    smallest_first.sort_by_key(|fleet| wanted[*fleet]);
    let mut shares = vec![0; wanted.len()];
    let mut remaining = total;
    for (served, fleet) in smallest_first.into_iter().enumerate() {
        shares[fleet] = wanted[fleet].min(remaining / (wanted.len() - served));
        remaining -= shares[fleet];
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_fleet_gets_more_for_its_position() {
        assert_eq!(fair_shares(&[600, 600, 10, 600], 100), [30, 30, 10, 30]);
        assert_eq!(fair_shares(&[600, 5], usize::MAX), [600, 5]);
    }
}
