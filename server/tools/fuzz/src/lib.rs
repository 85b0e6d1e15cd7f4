//! Fuzz targets for the parsers that read untrusted input. Each target accepts arbitrary bytes, and panics if the parser panics
//! or returns a wrong result.
//!
//! `cargo xtask fuzz` runs them under libFuzzer. The normal tests run them on deterministic mutations of the same seeds.

mod bodies;
mod configuration;
mod http1;
mod http2;
mod limiter;
mod revocations;
mod template;
mod token;

/// The check for one parser, with its seed corpus.
pub struct FuzzTarget {
    pub name: &'static str,
    pub check: fn(&[u8]),
    /// Valid inputs, and inputs that have exposed a bug.
    pub seeds: &'static [&'static [u8]],
}

pub static TARGETS: [FuzzTarget; 11] = [
    http1::REQUEST,
    http1::RESPONSE,
    http1::CHUNKED,
    http2::FRAMES,
    bodies::JSON,
    bodies::MARKUP,
    token::TOKEN,
    configuration::CONFIGURATION,
    template::TEMPLATE,
    revocations::GOB,
    limiter::PACKET,
];

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const MUTANTS_PER_TARGET: u64 = 2_000;
    /// Bytes that parsers branch on, which makes them useful in mutations.
    const DELIMITERS: &[u8] = b"\0\t\n\r \"%*+,-./019:;<=>[\\]aef{}\x7f\x80\xff";

    fn mutant(target: &FuzzTarget, rng: &mut StdRng) -> Vec<u8> {
        let mut input = target.seeds.choose(rng).expect("a seed").to_vec();
        for _ in 0..rng.random_range(1..=3) {
            let start = rng.random_range(0..=input.len());
            let end = input.len().min(start + rng.random_range(0..4));
            let donor = target.seeds.choose(rng).expect("a seed");
            let piece = match rng.random_range(0..3) {
                0 => Vec::new(),
                1 => DELIMITERS.choose(rng).into_iter().copied().collect(),
                _ => donor
                    .iter()
                    .skip(rng.random_range(0..donor.len()))
                    .take(rng.random_range(1..40))
                    .copied()
                    .collect(),
            };
            input.splice(start..end, piece);
        }
        input
    }

    #[test]
    fn every_parser_holds_on_its_seeds_and_on_their_mutations() {
        for target in &TARGETS {
            let mutants = (0..MUTANTS_PER_TARGET)
                .map(|seed| mutant(target, &mut StdRng::seed_from_u64(seed)));
            for input in target.seeds.iter().map(|it| it.to_vec()).chain(mutants) {
                let passed = std::panic::catch_unwind(|| (target.check)(&input)).is_ok();
                assert!(passed, "{}: {}", target.name, input.escape_ascii());
            }
        }
    }
}
