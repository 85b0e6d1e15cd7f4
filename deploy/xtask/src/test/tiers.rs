//! Divides the tests between the quick tier, the rest of `--full`, and the long runs of `e2e`.

use anyhow::{Result, ensure};

use QuickSelection::{Except, Only};

pub const FULL_ADDS: &str = "Only `cargo xtask test --full` adds:
  - linters: rustfmt, Clippy, TypeScript, shellcheck and Helm
  - the dashboard in a browser
  - a real KrakenD, and comparisons with it
  - outside tools: Prometheus, Alertmanager, HAProxy
  - simulations of Raft, gossip, rate limits, incidents and changes
  - fault runs, which need root, and the remaining black-box tests";

/// The tests of one executable that are in the quick tier, by prefixes of their names.
pub enum QuickSelection {
    Only(&'static [&'static str]),
    Except(&'static [&'static str]),
}

/// These executables start first. One without a row is in the quick tier as a whole.
pub static SELECTIONS: &[(&str, QuickSelection)] = &[
    (
        "jepsen-like-tests::all",
        Only(&[
            "embedded::",
            "access::",
            "api::",
            "installation::",
            "krakendctl::",
            "objectives::a_token",
            "objectives::objectives_and",
            "permissions::",
            "resources::",
            "sign_in::",
            "api_keys::a_change_reaches_every_node",
            "backup::a_restored_backup",
            "rollouts::a_rollout_goes_by_the_policy",
            "settings_reference::",
        ]),
    ),
    (
        "krakend-domain",
        Except(&[
            "life_cycle::tests::simulation::",
            "rollout::tests::late_failures::",
            "rollout::tests::membership::",
            "rollout::tests::properties::",
            "series::tests::",
            "series::window_map::",
        ]),
    ),
    (
        "krakend-raft-tests::all",
        Except(&["crash::", "released_statistics::"]),
    ),
    (
        "krakend-gateway::gateway",
        Except(&["client_connections::", "http2_heads::", "websockets::"]),
    ),
    (
        "krakend-raft",
        Except(&["simulation::", "store::footprint::"]),
    ),
    (
        "krakend-node::runtime",
        Except(&["counted_statuses::", "krakend::"]),
    ),
    ("krakend-bench", Except(&["longevity::"])),
    ("krakend-gossip::fuzz", Only(&[])),
    (
        "krakend-gossip::pool",
        Except(&["memory::", "rounds::", "virtual_time::"]),
    ),
    ("krakend-gateway::differential", Only(&[])),
    ("krakend-template::differential", Only(&[])),
    (
        "krakend-judge-bench::short_run",
        Except(&["few_harmless", "special_cases"]),
    ),
    (
        "krakend-alerting",
        Except(&[
            "tests::outages::",
            "tests::objectives::",
            "tests::versions::",
        ]),
    ),
    (
        "krakend-change-sim::short_run",
        Only(&["a_failure_is_shrunk"]),
    ),
    ("krakend-edit-bench::short_run", Only(&["every_edit"])),
    ("krakend-incident-bench::short_run", Only(&[])),
    ("krakend-limiter-bench::short_run", Only(&[])),
];

/// Only `e2e long-runs` has these, by executable and prefix. They take minutes without optimisation,
/// or load the programs more than an unoptimised build can bear.
const LONG_RUNS: &[(&str, &str)] = &[
    ("jepsen-like-tests::all", "crowd::"),
    ("jepsen-like-tests::all", "contract::schemathesis"),
    ("jepsen-like-tests::all", "dashboard::every_page"),
    ("jepsen-like-tests::all", "dashboard_company::images::"),
    ("jepsen-like-tests::all", "dashboard_company::large_fleet::"),
    ("jepsen-like-tests::all", "dashboard_company::pages::"),
    ("jepsen-like-tests::all", "dashboard_editing::"),
    ("jepsen-like-tests::all", "dashboard_incidents::"),
    (
        "jepsen-like-tests::all",
        "dashboard_nodes::more_than_a_thousand",
    ),
    ("jepsen-like-tests::all", "dashboard_rollouts::"),
    ("jepsen-like-tests::all", "dashboard_versions::"),
    ("jepsen-like-tests::all", "large_fleets::"),
    ("jepsen-like-tests::all", "packages::installed_packages"),
    ("jepsen-like-tests::all", "sites::a_node_that_only_gossips"),
    ("jepsen-like-tests::all", "sites::slow_link"),
    ("krakend-bench", "longevity::"),
    ("krakend-domain", "life_cycle::tests::simulation::"),
    ("krakend-domain", "rollout::tests::late_failures::"),
    ("krakend-domain", "rollout::tests::membership::"),
    ("krakend-domain", "rollout::tests::properties::"),
    ("krakend-domain", "series::tests::"),
    ("krakend-gossip::pool", "memory::halves_merge_again"),
    ("krakend-gossip::pool", "rounds::"),
    ("krakend-gossip::pool", "virtual_time::fifty_members"),
    ("krakend-gossip::pool", "virtual_time::halves_that_were"),
    ("krakend-judge-bench::short_run", "few_harmless"),
];

impl QuickSelection {
    /// Returns those of `names` that are in the quick tier.
    ///
    /// # Errors
    /// A prefix matches nothing, as after a test was renamed.
    pub fn select<'n>(&self, names: &[&'n str]) -> Result<Vec<&'n str>> {
        let (Only(prefixes) | Except(prefixes)) = self;
        for prefix in *prefixes {
            let is_used = names.iter().any(|name| name.starts_with(prefix));
            ensure!(
                is_used,
                "no test begins with {prefix:?}: update {}",
                file!()
            );
        }
        let is_listed = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
        let mut selected = names.to_vec();
        selected.retain(|name| is_listed(name) == matches!(self, Only(_)));
        Ok(selected)
    }

    /// The nextest filterset of the tests that [`Self::select`] leaves out.
    fn complement(&self) -> String {
        match self {
            Only([]) => "all()".to_owned(),
            Except([]) => "none()".to_owned(),
            Only(prefixes) => format!("not test(/^({})/)", prefixes.join("|")),
            Except(prefixes) => format!("test(/^({})/)", prefixes.join("|")),
        }
    }
}

/// The nextest filterset of all tests that are not in the quick tier.
pub fn beyond_quick_filterset() -> String {
    let sets = SELECTIONS
        .iter()
        .map(|(id, selection)| format!("(binary_id(={id}) & {})", selection.complement()));
    Vec::from_iter(sets).join(" | ")
}

/// The nextest filterset of the tests that `--full` adds to the quick tier.
pub fn full_filterset() -> String {
    let long_runs = LONG_RUNS
        .iter()
        .map(|(id, prefix)| format!("(binary_id(={id}) & test(/^{prefix}/))"));
    let long_runs = Vec::from_iter(long_runs).join(" | ");
    format!("({}) - ({long_runs})", beyond_quick_filterset())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_is_in_exactly_one_tier() {
        let names = ["a::x", "b::a::y"];
        for (selection, quick, rest) in [
            (Only(&["a::"]), &names[..1], "not test(/^(a::)/)"),
            (Except(&["a::"]), &names[1..], "test(/^(a::)/)"),
            (Only(&[]), &[], "all()"),
            (Except(&[]), &names, "none()"),
        ] {
            assert_eq!(selection.select(&names).unwrap(), quick);
            assert_eq!(selection.complement(), rest);
        }
        assert!(Only(&["renamed::"]).select(&names).is_err());
    }
}
