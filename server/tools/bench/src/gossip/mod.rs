//! The `gossip` benchmark. It simulates the protocol in virtual time, and then compares it with HashiCorp's memberlist over real
//! UDP on loopback.

mod loopback;
mod simulate;
mod simulated_pool;

use std::path::PathBuf;

use anyhow::Result;
use serde_json::json;

/// Of `gossip`.
#[derive(Clone, Debug, clap::Args)]

pub struct GossipArguments {
    /// Smaller pools and shorter runs: under two minutes together
    #[arg(long)]
    pub quick: bool,
    /// End with one line of JSON
    #[arg(long)]
    pub json: bool,
    /// Leave the simulated pools out
    #[arg(long)]
    pub real_only: bool,
    /// Nothing but a simulated pool of so many members, for an hour in which one packet in five is lost
    #[arg(long, value_name = "MEMBERS", value_parser = clap::value_parser!(u32).range(3..=10_000))]
    pub hour_of: Option<u32>,
    /// Seed of the simulated pools
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The pool of memberlist members to compare with
    #[arg(long)]
    pub memberlist: PathBuf,
}

/// The simulated pool sizes. Each is combined with every packet loss rate.
const SIMULATED_POOL_SIZES: [usize; 4] = [10, 100, 1_000, 5_000];
const LOSS_RATES: [f64; 4] = [0.0, 0.05, 0.2, 0.3];
/// Additional pools of typical sizes, at the loss rate at which no live member may be declared down within an hour.
const TYPICAL_POOLS: [(usize, f64); 2] = [(12, 0.2), (30, 0.2)];
/// The pool sizes that are measured on real sockets.
const REAL_POOL_SIZES: [usize; 2] = [30, 100];

/// Runs the benchmark and prints the results.
///
/// # Errors
/// A pool does not form, or memberlist fails to run.
pub async fn run(arguments: &GossipArguments) -> Result<()> {
    let sizes = match (arguments.real_only, arguments.quick) {
        (true, _) => 0,
        (false, true) => 3,
        (false, false) => SIMULATED_POOL_SIZES.len(),
    };
    let mut simulated = Vec::new();
    println!("virtual time, seed {}", arguments.seed);
    println!(
        "members  loss  first p50  all p50  all max  false downs  bytes/s  packets/s  probes failed"
    );
    if let Some(members) = arguments.hour_of {
        let plan = simulate::SimulationPlan::hour();
        let result = simulate::run(members as usize, 0.2, arguments.seed, &plan);
        println!("{}", result.format_line());
        return Ok(());
    }
    let typical = if sizes > 0 { &TYPICAL_POOLS[..] } else { &[] };
    let all = SIMULATED_POOL_SIZES[..sizes].iter();
    let all = all.flat_map(|members| LOSS_RATES.map(|loss| (*members, loss)));
    for (members, loss) in typical.iter().copied().chain(all) {
        let plan = simulate::SimulationPlan::for_pool_size(members, arguments.quick);
        let result = simulate::run(members, loss, arguments.seed, &plan);
        println!("{}", result.format_line());
        simulated.push(result.json());
    }
    let deaths = if arguments.quick { 2 } else { 5 };
    let mut compared = Vec::new();
    println!(
        "\nreal UDP on loopback, the slowest of {deaths} deaths, and payload sent in quiet times"
    );
    println!(
        "members  ours first, all  memberlist first, all  ours bytes/s  memberlist bytes/s (per member)"
    );
    for members in REAL_POOL_SIZES {
        let ours = loopback::measure_ours(members, deaths).await?;
        let theirs = loopback::measure_memberlist(&arguments.memberlist, members, deaths).await?;
        println!(
            "{members:7}  {:5.2}, {:5.2} s  {:11.2}, {:5.2} s  {:12.0}  {:18.0}",
            ours.first_s,
            ours.all_s,
            theirs.first_s,
            theirs.all_s,
            ours.bytes_per_member_s,
            theirs.bytes_per_member_s
        );
        compared.push(json!({
            "members": members,
            "ours_first_s": round_to_ms(ours.first_s),
            "ours_all_s": round_to_ms(ours.all_s),
            "memberlist_first_s": round_to_ms(theirs.first_s),
            "memberlist_all_s": round_to_ms(theirs.all_s),
        }));
    }
    if arguments.json {
        println!("{}", json!({ "simulated": simulated, "real": compared }));
    }
    Ok(())
}

/// Rounds seconds to millisecond precision.
fn round_to_ms(seconds: f64) -> f64 {
    (seconds * 1_000.0).round() / 1_000.0
}
