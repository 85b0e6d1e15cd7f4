//! `rollout …`: how far changes are, and what people do to a staged one.

mod by_node;
pub mod follow;
mod shown;
mod start;
pub mod words;

use anyhow::{Context, bail};
use clap::Subcommand;
use krakend_api::{self as api, RolloutAction as Action};
use krakend_log::print_stderr;
use krakend_settings::parse_duration;

use super::{
    Output,
    client::{ApiClient, Ask},
    configuration::with_fleets,
    fleets::{flag, path},
    members,
    refused::Refused,
    tables::word,
    watch::Watch,
};
pub use by_node::RolloutOf;
pub use follow::{Patience, Wait};
use follow::{conclude, follow, verdict};
pub use start::{Start, begin, is_attended, outlook};

/// As many as a fleet keeps.
const LISTED: u32 = 50;

#[derive(Subcommand)]
pub enum Rollouts {
    /// A fleet's staged rollouts, newest first
    List {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Everything about one staged rollout: rules, batches, nodes, and new against old
    Show {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        watch: Watch,
    },
    /// Follow a staged rollout to its end
    ///
    /// Exits with 0 when it is complete, 3 when it is rolled back, halted or aborted (the reason is printed), 4 when the time is
    /// over, and 5 when another publication takes its place. A pause and an approval are waited for.
    Watch {
        #[command(flatten)]
        which: Which,
        /// Stop waiting after this time, for example 30m; the rollout goes on [default: no limit]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        timeout: Option<u64>,
    },
    /// Switch no further node until `rollout resume`
    Pause(Which),
    /// Go on after a pause or a halt, accepting the finding that caused it
    Resume(Act),
    /// Go on after the canary, or without waiting for more requests
    Approve(Act),
    /// Return the switched nodes to what they had; also in the hour after a rollout is complete
    ///
    /// With --wait it exits with 0 once they are back, since that is what was asked for.
    Abort(Act),
    /// Allow content that failed again, and roll it out anew if it is the newest version
    ///
    /// The flags override those of the failed rollout.
    Retry(Box<Retry>),
}

#[derive(clap::Args)]
pub struct Retry {
    #[command(flatten)]
    act: Act,
    /// The finding that stopped it is intended, and does not stop it again
    #[arg(long)]
    accept: bool,
    #[command(flatten)]
    start: Start,
}

#[derive(clap::Args)]
pub struct Which {
    /// Number of the rollout, as in `rollout list` [default: the fleet's newest]
    id: Option<u64>,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
}

#[derive(clap::Args)]
pub struct Act {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    wait: Wait,
}

impl Rollouts {
    pub async fn run(self, client: &ApiClient, output: Output) -> anyhow::Result<()> {
        let (fleet, done) = match &self {
            Self::List { fleet, watch } => {
                let list = || async {
                    let list = newest(client, fleet, LISTED).await?;
                    output.text(&list, |list| shown::list(fleet, list))
                };
                (fleet, watch.show(output, list).await)
            }
            Self::Show { which, watch } => {
                let show = || async {
                    output.text(&find(client, &which.fleet, which.id).await?, shown::whole)
                };
                (&which.fleet, watch.show(output, show).await)
            }
            Self::Watch { which, timeout } => {
                (&which.fleet, which.watch(client, *timeout, output).await)
            }
            Self::Pause(which) => {
                let done = which.act(client, Action::Pause, &[], None, output).await;
                (&which.fleet, done)
            }
            Self::Resume(act) => act.run(client, Action::Resume, output).await,
            Self::Approve(act) => act.run(client, Action::Approve, output).await,
            Self::Abort(act) => act.run(client, Action::Abort, output).await,
            Self::Retry(retry) => (&retry.act.which.fleet, retry.run(client, output).await),
        };
        explained(client, fleet, done).await
    }
}

impl Retry {
    async fn run(&self, client: &ApiClient, output: Output) -> anyhow::Result<()> {
        let Act { which, wait } = &self.act;
        if self.accept || self.start.has_flags() {
            crate::policy::require_judge(&crate::policy::of(client, &which.fleet).await?)?;
        }
        let mut parameters = self.start.prepare(client, &which.fleet).await?;
        parameters.extend(self.accept.then(|| "accept=true".to_owned()));
        which
            .act(client, Action::Retry, &parameters, Some(*wait), output)
            .await
    }
}

impl Act {
    /// The fleet, and how it went.
    async fn run(
        &self,
        client: &ApiClient,
        action: Action,
        output: Output,
    ) -> (&String, anyhow::Result<()>) {
        // A person's abort bars the content, and a pipeline's does not.
        let parameters = Vec::from_iter(is_attended().then(|| "attended=true".to_owned()));
        let done = self
            .which
            .act(client, action, &parameters, Some(self.wait), output);
        (&self.which.fleet, done.await)
    }
}

impl Which {
    /// For programs the rollout, however it ends.
    async fn watch(
        &self,
        client: &ApiClient,
        limit_s: Option<u64>,
        output: Output,
    ) -> anyhow::Result<()> {
        let patience = Patience::from_now(limit_s);
        let id = id_or_newest(client, &self.fleet, self.id).await?;
        let last = follow(client, (&self.fleet, id), patience, output).await?;
        if self.id.is_none()
            && output == Output::Table
            && last.summary.phase != api::RolloutPhase::Superseded
            && let Ok(fleet) = members::fleet(client, &self.fleet).await
            && let (None, Some(newest)) = (&fleet.rollout, fleet.version)
        {
            let flag = flag(&self.fleet);
            print_stderr!(
                "note: v{newest} went to all nodes at once after this rollout; `config wait{flag}` follows it"
            );
        }
        if output != Output::Table {
            output.print(&last, |_| String::new())?;
        }
        conclude(verdict(&last.summary, patience), output)
    }

    async fn act(
        &self,
        client: &ApiClient,
        action: Action,
        parameters: &[String],
        wait: Option<Wait>,
        output: Output,
    ) -> anyhow::Result<()> {
        let fleet = self.fleet.as_str();
        let id = id_or_newest(client, fleet, self.id).await?;
        let mut path = path(fleet, &format!("/rollouts/{id}/{}", word(action)));
        if !parameters.is_empty() {
            path = format!("{path}?{}", parameters.join("&"));
        }
        let after = client.ask(Ask::post(path, &serde_json::json!({}))).await?;
        let after: api::RolloutSummary = serde_json::from_slice(&after)?;
        // A retry of older content begins nothing, so there is nothing to wait for.
        let moves = action != Action::Retry || after.id != id;
        let patience = wait.filter(|_| moves).and_then(Wait::patience);
        output.print(&after, |after| done(action, id, after, patience.is_some()))?;
        let Some(patience) = patience else {
            return Ok(());
        };
        let last = follow(client, (fleet, after.id), patience, output).await?;
        let ended = match (action, last.summary.phase) {
            (Action::Abort, api::RolloutPhase::RolledBack)
                if last.summary.unconfirmed_nodes.is_empty() =>
            {
                Ok(words::line(&last.summary))
            }
            _ => verdict(&last.summary, patience),
        };
        conclude(ended, output)
    }
}

/// Aborts without barring the content, and returns the rollout's last state in words.
pub async fn abort_and_wait(
    client: &ApiClient,
    fleet: &str,
    id: u64,
    output: Output,
) -> anyhow::Result<String> {
    let path = path(fleet, &format!("/rollouts/{id}/abort"));
    client.ask(Ask::post(path, &serde_json::json!({}))).await?;
    let last = follow(client, (fleet, id), Patience::from_now(None), output).await?;
    Ok(words::line(&last.summary))
}

/// What an action on rollout `id` did, and what comes next for who does not wait.
fn done(action: Action, id: u64, after: &api::RolloutSummary, waits: bool) -> String {
    let name = words::name(after);
    let text = match action {
        Action::Pause => return words::with_advice(format!("paused {name}"), after),
        Action::Retry if after.id == id => {
            return format!("the content of {name} may be published again; no rollout began");
        }
        Action::Retry => format!("{name} begins, as a retry of rollout {id}"),
        Action::Resume => format!("resumed {name}"),
        Action::Approve => format!("approved {name}"),
        Action::Abort => format!("aborted {name}"),
    };
    match waits {
        true => text,
        false => format!("{text}; follow it with {}", words::command("watch", after)),
    }
}

async fn newest(client: &ApiClient, fleet: &str, limit: u32) -> anyhow::Result<api::RolloutList> {
    let path = path(fleet, &format!("/rollouts?limit={limit}"));
    client.get(&path).await
}

async fn id_or_newest(client: &ApiClient, fleet: &str, id: Option<u64>) -> anyhow::Result<u64> {
    if let Some(id) = id {
        return Ok(id);
    }
    let list = newest(client, fleet, 1).await?;
    let id = list.rollouts.first().map(|it| it.id);
    id.with_context(|| shown::none_yet(fleet))
}

/// Without an id the fleet's newest.
pub async fn find(
    client: &ApiClient,
    fleet: &str,
    id: Option<u64>,
) -> anyhow::Result<api::StagedRollout> {
    let id = id_or_newest(client, fleet, id).await?;
    client.get(&path(fleet, &format!("/rollouts/{id}"))).await
}

/// Says so where the manager is too old for staged rollouts, or has no such fleet.
pub async fn explained<T>(
    client: &ApiClient,
    fleet: &str,
    done: anyhow::Result<T>,
) -> anyhow::Result<T> {
    match done {
        Err(error) if is_unknown_route(&error) => bail!(
            "this manager is too old for staged rollouts, so nothing was changed: upgrade every manager, then run `feature-level raise`"
        ),
        Err(error) => Err(with_fleets(client, error, fleet).await),
        done => done,
    }
}

/// A rollout that does not exist is a problem of the same type, so the words tell them apart.
fn is_unknown_route(error: &anyhow::Error) -> bool {
    let refused = error.downcast_ref::<Refused>();
    refused.is_some_and(|it| it.problem.detail.starts_with("there is no such path"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::made::summary;

    #[test]
    fn a_retry_says_whether_it_began_a_rollout() {
        let after = summary(api::RolloutPhase::Pending, &[]);
        assert_eq!(
            done(Action::Retry, 6, &after, false),
            "rollout 7 (v2) begins, as a retry of rollout 6; follow it with `rollout watch 7 --fleet edge`"
        );
        assert!(done(Action::Retry, 7, &after, false).ends_with("no rollout began"));
    }
}
