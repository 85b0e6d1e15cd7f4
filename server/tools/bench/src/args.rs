//! The command-line arguments, and the measurement plan derived from them.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::gateway::{BareProxyArguments, GatewayArguments};
use crate::gossip::GossipArguments;

/// The default numbers of concurrent writers to measure.
pub const DEFAULT_WRITERS: [usize; 4] = [1, 64, 256, 1_000];
/// The default numbers of concurrent readers to measure.
pub const DEFAULT_READERS: [usize; 3] = [1, 64, 256];

/// The command line.
#[derive(Debug, Parser)]
#[command(name = "krakend-bench", about = "Measures against peers, side by side")]
pub struct BenchArguments {
    #[command(subcommand)]
    pub what: BenchCommand,
}

/// What is measured.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Three managers against three etcd members: writes, linearizable reads, memory, failover
    Group(GroupArguments),
    /// Simulated nodes against three managers: joins, memory and processor time
    Nodes(NodesArguments),
    /// How soon a death is known, false alarms and traffic: simulated, and on loopback beside memberlist
    Gossip(GossipArguments),
    /// A month of a large fleet's statistics: what the state takes, and how long questions take
    Statistics(StatisticsArguments),
    /// A manager with a month of history beside release 0.2.0: memory, writes, restart and queries
    Storage(crate::storage::StorageArguments),
    /// A hundred fleets and 2,000 simulated nodes on three managers of 1.5 GiB
    Scale(crate::scale::ScaleArguments),
    /// Two years in compressed time: the size of every kind of record and of every directory
    Longevity(crate::longevity::LongevityArguments),
    /// Three managers with little memory and small disks take in more samples than their disks hold
    Capacity(crate::capacity::CapacityArguments),
    /// The embedded gateway beside KrakenD, HAProxy and a bare proxy: requests per second, latency, processor time, memory
    Gateway(GatewayArguments),
    /// The gateways and HAProxy while a backend hangs or is overloaded, or one of its replicas is bad
    BadDays(crate::bad_days::BadDaysArguments),
    /// The embedded gateway under slow, stalled and vanishing clients and backends: memory, open files and health
    Soak(crate::soak::SoakArguments),
    /// The fleet's rate limits: simulated against an ideal bucket, and on three nodes beside Redis
    Limits(crate::limits::LimitsArguments),
    /// Passes requests on if a token bucket in Redis admits them
    #[command(hide = true)]
    RedisProxy(crate::limits::redis_proxy::RedisProxyArguments),
    /// Passes requests on, and nothing else
    #[command(hide = true)]
    BareProxy(BareProxyArguments),
    /// Serves HTTP and keeps the last body of each fleet in memory
    #[command(hide = true)]
    Bare(BareServerArguments),
    /// Registers nodes with a running group and measures nothing; they stay silent
    #[command(hide = true)]
    Fill(FillFleetArguments),
}

/// Of `bare`.
#[derive(Clone, Debug, Args)]
pub struct BareServerArguments {
    #[arg(long)]
    pub port: u16,
}

/// Of `fill`.
#[derive(Clone, Debug, Args)]
pub struct FillFleetArguments {
    /// How many nodes
    #[arg(long, value_parser = parse_nodes)]
    pub nodes: usize,
    /// `host:port` of the leader's node port
    #[arg(long)]
    pub leader: String,
    /// File with a join token that is good for so many
    #[arg(long)]
    pub join_token_file: PathBuf,
}

/// Of `statistics`.
#[derive(Clone, Debug, Args)]
pub struct StatisticsArguments {
    /// How many nodes
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub nodes: u32,
    /// How many endpoints each of them serves
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub endpoints: u32,
    /// Days of which windows are there
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=60))]
    pub days: u32,
    /// End with one line of JSON instead of text
    #[arg(long)]
    pub json: bool,
}

/// Of `nodes`.
#[derive(Clone, Debug, Args)]
pub struct NodesArguments {
    /// How many nodes
    #[arg(long, default_value_t = 300, value_parser = parse_nodes)]
    pub nodes: usize,
    /// Seconds for which they are left alone while the managers are measured
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub rest_s: u64,
    /// Hours of statistics that each node has kept and tells first, as after an outage of all managers
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=24))]
    pub kept_h: u64,
    /// Sessions alone, without gossip
    #[arg(long)]
    pub no_gossip: bool,
    #[command(flatten)]
    pub run: RunArguments,
}

fn parse_nodes(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(nodes @ 1..=10_000) => Ok(nodes),
        _ => Err("1 to 10000".into()),
    }
}

fn parse_clients(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(clients @ 0..=1_000) => Ok(clients),
        _ => Err("0 to 1000".into()),
    }
}

fn parse_registered(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(nodes @ 0..=10_000) => Ok(nodes),
        _ => Err("0 to 10000".into()),
    }
}

/// Of every benchmark that starts managers.
#[derive(Clone, Debug, Args)]
pub struct RunArguments {
    /// End with one line of JSON instead of text
    #[arg(long)]
    pub json: bool,
    /// Where data and logs go, on a real disk; removed again after success
    #[arg(long)]
    pub dir: PathBuf,
    /// The program krakend-cluster-manager, built for release
    #[arg(long)]
    pub manager: PathBuf,
}

/// Of `group`.
#[derive(Clone, Debug, Args)]
pub struct GroupArguments {
    /// Three seconds a measurement and five kills: under five minutes together
    #[arg(long)]
    pub quick: bool,
    /// Length of each measurement in seconds, warm-up not included [default: 10; 3 with --quick]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=600))]
    pub seconds_each: Option<u64>,
    /// How often the leader is killed [default: 30; 5 with --quick]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub kills: Option<u32>,
    /// How many clients write at a time, in turn; none of them with 0 [default: 1,64,256,1000]
    #[arg(long, value_name = "N,N", value_delimiter = ',', value_parser = parse_clients)]
    pub writers: Option<Vec<usize>>,
    /// How many clients read at a time, in turn; none of them with 0 [default: 1,64,256]
    #[arg(long, value_name = "N,N", value_delimiter = ',', value_parser = parse_clients)]
    pub readers: Option<Vec<usize>>,
    /// Nodes that our group holds in its state meanwhile, registered and then silent
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = parse_registered)]
    pub nodes: usize,
    /// First ask a server that does nothing, to see what HTTP and the clients cost; about half a minute with --quick
    #[arg(long)]
    pub floor: bool,
    /// Which member the clients ask, in both groups
    #[arg(long, value_enum, default_value_t = TargetMember::Leader)]
    pub to: TargetMember,
    #[command(flatten)]
    pub run: RunArguments,
    /// The program etcd, version 3.7
    #[arg(long)]
    pub etcd: PathBuf,
}

/// Which member clients ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TargetMember {
    /// All of them the leader
    Leader,
    /// Client after client the next of the three
    Each,
}

/// The client counts, durations and number of leader kills of the `group` benchmark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeasurementPlan {
    /// The numbers of concurrent writers, one per measurement.
    pub writers: Vec<usize>,
    pub readers: Vec<usize>,
    /// The duration of unmeasured load before each measurement.
    pub warm_up: Duration,
    pub window: Duration,
    pub kills: u32,
    pub target: TargetMember,
}

impl GroupArguments {
    /// Derives the measurement plan from the flags.
    pub fn plan(&self) -> MeasurementPlan {
        let (warm_up_s, window_s, kills) = if self.quick { (1, 3, 5) } else { (2, 10, 30) };
        let clients = |requested: &Option<Vec<usize>>, defaults: &[usize]| {
            let requested = requested.as_deref().unwrap_or(defaults);
            requested.iter().copied().filter(|it| *it > 0).collect()
        };
        MeasurementPlan {
            writers: clients(&self.writers, &DEFAULT_WRITERS),
            readers: clients(&self.readers, &DEFAULT_READERS),
            warm_up: Duration::from_secs(warm_up_s),
            window: Duration::from_secs(self.seconds_each.unwrap_or(window_s)),
            kills: self.kills.unwrap_or(kills),
            target: self.to,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(line: &str) -> Result<GroupArguments, clap::Error> {
        let fixed = "krakend-bench group --dir d --manager m --etcd e";
        let words = fixed.split(' ').chain(line.split_whitespace());
        match BenchArguments::try_parse_from(words)?.what {
            BenchCommand::Group(arguments) => Ok(arguments),
            _ => unreachable!("the line says group"),
        }
    }

    #[test]
    fn without_flags_each_measurement_takes_ten_seconds_and_the_leader_dies_thirty_times() {
        let plan = group("").expect("parsed").plan();
        assert_eq!((plan.window.as_secs(), plan.kills), (10, 30));
        assert_eq!(plan.target, TargetMember::Leader);
    }

    #[test]
    fn quick_is_shorter_and_a_given_length_wins_over_it() {
        let plan = group("--quick").expect("parsed").plan();
        assert_eq!((plan.window.as_secs(), plan.kills), (3, 5));
        let plan = group("--quick --seconds-each 7 --kills 2")
            .expect("parsed")
            .plan();
        assert_eq!((plan.window.as_secs(), plan.kills), (7, 2));
    }

    #[test]
    fn quick_with_both_groups_leaves_time_for_kills_in_five_minutes() {
        let plan = group("--quick").expect("parsed").plan();
        let cells = (DEFAULT_WRITERS.len() + DEFAULT_READERS.len()) as u32;
        let load = (plan.warm_up + plan.window) * cells * 2;
        assert!(load.as_secs() <= 60, "{load:?}");
    }

    #[test]
    fn other_numbers_of_clients_can_be_asked_for_and_none() {
        let plan = group("--writers 8,16 --readers 0").expect("parsed").plan();
        assert_eq!((plan.writers, plan.readers), (vec![8, 16], vec![]));
        assert!(group("--writers 1001").is_err());
    }

    #[test]
    fn lengths_out_of_bounds_and_unknown_targets_are_refused() {
        for bad in [
            "--seconds-each 0",
            "--seconds-each 601",
            "--kills 0",
            "--to follower",
        ] {
            assert!(group(bad).is_err(), "{bad}");
        }
        assert_eq!(group("--to each").expect("parsed").to, TargetMember::Each);
    }
}
