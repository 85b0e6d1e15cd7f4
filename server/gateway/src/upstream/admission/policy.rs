//! Decides whether an endpoint or a backend service holds too much of a scarce resource.
//!
//! A holder may use a multiple of what is still free (Choudhury and Hahne's dynamic threshold). So one
//! that hangs stops at 90 %, a second one leaves a tenth of the rest, and small ones are always admitted.

/// The multiple for one endpoint. It stops first, so that the other endpoints of its service still work.
const ENDPOINT_FACTOR: usize = 9;
/// The multiple for all endpoints of a service together, which stops them at 95 %.
const SERVICE_FACTOR: usize = 19;
/// Shedding a holder of less than a hundredth would free nothing, such as when idle clients fill the node.
const SMALL_HOLDER_DIVISOR: usize = 100;

#[derive(Clone, Copy, Debug)]
pub struct ResourceUse {
    pub used: usize,
    pub capacity: usize,
}

/// How much of a resource a request's endpoint holds, and how much its service.
#[derive(Clone, Copy, Debug)]
pub struct HeldAmounts {
    pub endpoint: usize,
    pub service: usize,
}

impl ResourceUse {
    fn free(self) -> usize {
        self.capacity.saturating_sub(self.used)
    }

    /// Whether more than 90 % are in use.
    pub fn is_scarce(self) -> bool {
        self.free() < self.capacity.div_ceil(10)
    }

    pub fn must_shed(self, held: HeldAmounts) -> bool {
        let allowed = |factor: usize| {
            let small = self.capacity.div_ceil(SMALL_HOLDER_DIVISOR);
            self.free().saturating_mul(factor).max(small)
        };
        self.is_scarce()
            && (held.endpoint > allowed(ENDPOINT_FACTOR) || held.service > allowed(SERVICE_FACTOR))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: usize = 10_000;

    fn is_shed(used: usize, endpoint: usize, service: usize) -> bool {
        let capacity = CAPACITY;
        ResourceUse { used, capacity }.must_shed(HeldAmounts { endpoint, service })
    }

    /// Lets requests that never end arrive at all endpoints in turn, and returns the units in use.
    fn fill(idle: usize, services: usize, endpoints_each: usize) -> usize {
        let mut held = vec![vec![0; endpoints_each]; services];
        let mut used = idle;
        for turn in 0..2 * CAPACITY {
            let service = &mut held[turn % services];
            let endpoint = turn / services % endpoints_each;
            if !is_shed(used, service[endpoint], service.iter().sum()) {
                service[endpoint] += 1;
                used += 1;
            }
        }
        used
    }

    #[test]
    fn hanging_backends_always_leave_room() {
        assert_eq!(fill(0, 1, 1), 9_001);
        assert_eq!(fill(0, 1, 200), 9_501);
        for (idle, services, endpoints_each) in
            [(5_000, 1, 1), (0, 2, 1), (0, 10, 5), (2_000, 30, 1)]
        {
            let used = fill(idle, services, endpoints_each);
            assert!(
                (9_000..CAPACITY - 20).contains(&used),
                "{idle} {services}: {used}"
            );
        }
    }

    #[test]
    fn others_are_admitted_beside_the_largest_holder() {
        assert!(!is_shed(9_000, 9_000, 9_000));
        assert!(is_shed(9_100, 8_600, 9_000));
        assert!(
            !is_shed(9_100, 400, 9_000),
            "another endpoint of its service"
        );
        assert!(!is_shed(9_600, 400, 400), "another service");
        assert!(!is_shed(CAPACITY, 100, 100), "idle clients fill the node");
    }
}
