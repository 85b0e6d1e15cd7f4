//! Membership faults: adding managers, removing them, and wiping their disks.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use tokio::sync::OwnedMutexGuard;

use super::fault_injector::FaultInjector;
use crate::http::HttpRequest;
use crate::robustness::checker::CheckResult;
use crate::robustness::history::RunClock;
use crate::robustness::host::{BootstrapMode, UnexpectedExit};
use crate::robustness::workload::SendOutcome;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// A membership change can take the manager up to half a minute.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(35);
const RETRY_INTERVAL: Duration = Duration::from_millis(400);
const JOIN_TIMEOUT: Duration = Duration::from_secs(90);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a removed manager keeps receiving requests, as from clients that do not know of the removal yet.
const LINGER_AFTER_REMOVAL: Duration = Duration::from_millis(1_500);
/// How long the group may take to become healthy after all faults are healed.
const FINAL_HEALTH_TIMEOUT: Duration = Duration::from_secs(90);

/// An entry in the API's list of managers.
#[derive(Clone, Debug)]
struct ListedManager {
    id: String,
    name: String,
    voter: bool,
}

impl FaultInjector {
    /// Acquires the exclusive right to remove one disk or voter, and waits until the group is healthy. Returns `None` on timeout.
    pub async fn lock_when_healthy(&self, timeout: Duration) -> Option<OwnedMutexGuard<()>> {
        let start = Instant::now();
        let guard = tokio::time::timeout(timeout, self.destructive_fault_lock.clone().lock_owned());
        let guard = guard.await.ok()?;
        let remaining = timeout.saturating_sub(start.elapsed());
        self.wait_until_healthy(remaining).await.then_some(guard)
    }

    /// Waits until every deployed manager is a ready voter and the group has no other members. Returns false on timeout.
    pub async fn wait_until_healthy(&self, timeout: Duration) -> bool {
        let start = Instant::now();
        loop {
            match self.health_problem().await {
                None => return true,
                Some(_) if start.elapsed() > timeout => return false,
                Some(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Returns the reason why the group is not healthy, or `None` if it is.
    async fn health_problem(&self) -> Option<String> {
        let deployed = self.deployed().await;
        for number in &deployed {
            let server = self.clients.servers[*number].http;
            let response = HttpRequest::get("/readyz")
                .send(server, REQUEST_TIMEOUT)
                .await;
            let reason = match response {
                Ok(response) if response.status.is_success() => continue,
                Ok(response) => response.excerpt(),
                Err(error) => format!("{error:#}"),
            };
            return Some(format!("manager-{} is not ready: {reason}", number + 1));
        }
        let Some(listed) = self.list_managers().await else {
            return Some("no leader lists the managers".into());
        };
        let names: BTreeSet<String> = deployed
            .iter()
            .map(|number| manager_name(*number))
            .collect();
        let voters = listed.iter().filter(|listed| listed.voter);
        let voters: BTreeSet<String> = voters.map(|listed| listed.name.clone()).collect();
        let is_healthy = voters == names && listed.len() == names.len();
        (!is_healthy).then(|| format!("{names:?} should be all and vote: {listed:?}"))
    }

    /// The managers as the leader lists them.
    async fn list_managers(&self) -> Option<Vec<ListedManager>> {
        let leader = self.leader().await?;
        let reply = self
            .clients
            .send(leader, HttpRequest::get("/v1/managers"), REQUEST_TIMEOUT);
        let list = reply.await.json()?;
        let parse = |it: &Value| {
            Some(ListedManager {
                id: it["id"].as_str()?.to_owned(),
                name: it["name"].as_str()?.to_owned(),
                voter: it["voter"].as_bool()?,
            })
        };
        list["managers"].as_array()?.iter().map(parse).collect()
    }

    /// Returns a host that has no manager deployed.
    pub async fn spare_host(&self) -> Option<usize> {
        let machines = self.machines.lock().await;
        machines.iter().position(|machine| !machine.deployed)
    }

    /// Kills a manager, empties its data directory, and configures it to rejoin through the others.
    ///
    /// # Errors
    /// The process cannot be killed, or an I/O operation fails.
    pub async fn wipe(&self, number: usize) -> Result<()> {
        let mut machines = self.machines.lock().await;
        let others = machines.iter().filter(|machine| machine.deployed);
        let peers = others.map(|machine| machine.manager_address().to_string());
        let mode = BootstrapMode::Rejoin {
            peers: peers.collect(),
            secret: self.secret.clone(),
        };
        let machine = &mut machines[number];
        machine.kill().await?;
        machine.wipe()?;
        self.count_empty_join();
        machine.configure(&mode)
    }

    /// Adds a manager to the group. Retries with a new token if a failed enrolment used up the previous one.
    ///
    /// # Errors
    /// A process or file operation fails.
    pub async fn join(
        &self,
        number: usize,
        promote_manually: bool,
        clock: &RunClock,
    ) -> Result<()> {
        let start = Instant::now();
        let mut has_started = false;
        while start.elapsed() < JOIN_TIMEOUT {
            if !has_started {
                has_started = self.begin_join(number).await?;
            } else if self.enrolment_failed(number, clock).await? {
                has_started = false;
                continue;
            } else if self.has_joined(number, promote_manually).await {
                self.count_empty_join();
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        let mut machines = self.machines.lock().await;
        machines[number].is_changing_membership = false;
        let has_failed = has_started && !machines[number].has_enrolled();
        drop(machines);
        if !has_failed {
            return Ok(());
        }
        // The token may be used up, in which case a restart would only fail again.
        self.retire(number).await
    }

    /// Requests a join token and starts the manager with it. Returns false if no token was issued.
    async fn begin_join(&self, number: usize) -> Result<bool> {
        let request = HttpRequest::json("POST", "/v1/managers", &json!({"ttl_s": 600}));
        let Some(invitation) = self.send_to_any(request, number).await.json() else {
            return Ok(false);
        };
        let texts = |list: &Value| -> Option<Vec<String>> {
            let list = list.as_array()?.iter();
            list.map(|it| Some(it.as_str()?.to_owned())).collect()
        };
        let (Some(token), Some(managers)) =
            (invitation["token"].as_str(), texts(&invitation["join"]))
        else {
            return Ok(false);
        };
        let mut machines = self.machines.lock().await;
        let machine = &mut machines[number];
        machine.configure(&BootstrapMode::Join {
            managers,
            token: token.to_owned(),
        })?;
        (machine.deployed, machine.is_changing_membership) = (true, true);
        machine.start()?;
        Ok(true)
    }

    /// Whether the manager exited without enrolling. A token is single-use, so if the enrolment response is lost, the manager
    /// logs an error and exits.
    async fn enrolment_failed(&self, number: usize, clock: &RunClock) -> Result<bool> {
        let mut machines = self.machines.lock().await;
        let machine = &mut machines[number];
        let Some(status) = machine.take_exit_status() else {
            return Ok(false);
        };
        if !machine.has_enrolled() {
            machine.wipe()?;
            machine.deployed = false;
            return Ok(true);
        }
        self.unexpected_exits.lock().await.push(UnexpectedExit {
            machine: machine.name.clone(),
            how: status,
            at_ns: clock.now_ns(),
        });
        machine.start()?;
        Ok(false)
    }

    /// Whether the manager has become a voter. Clients start using it as soon as it is a member.
    async fn has_joined(&self, number: usize, promote_manually: bool) -> bool {
        let Some(listed) = self.list_managers().await else {
            return false;
        };
        let Some(new) = listed
            .iter()
            .find(|listed| listed.name == manager_name(number))
        else {
            return false;
        };
        self.clients.set_member(number, true);
        if !new.voter && promote_manually {
            let request = HttpRequest {
                method: "POST",
                path: format!("/v1/managers/{}/promote", new.id),
                ..HttpRequest::default()
            };
            // If the learner is not ready for promotion, the next poll tries again.
            self.send_to_any(request, number).await;
        }
        new.voter
    }

    /// Removes a manager and wipes its host. If the removal cannot be confirmed, it is retried at the end of the run.
    ///
    /// # Errors
    /// A process or file operation fails.
    pub async fn leave(&self, number: usize) -> Result<()> {
        self.machines.lock().await[number].is_changing_membership = true;
        let start = Instant::now();
        while start.elapsed() < LEAVE_TIMEOUT {
            if self.try_remove(number).await {
                tokio::time::sleep(LINGER_AFTER_REMOVAL).await;
                return self.retire(number).await;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Requests the manager's removal if the leader still lists it. Returns whether it is removed.
    async fn try_remove(&self, number: usize) -> bool {
        let Some(listed) = self.list_managers().await else {
            return false;
        };
        let Some(found) = listed
            .iter()
            .find(|listed| listed.name == manager_name(number))
        else {
            return true;
        };
        let request = HttpRequest {
            method: "DELETE",
            path: format!("/v1/managers/{}", found.id),
            ..HttpRequest::default()
        };
        let request = request.header("x-confirm-removal", "true");
        self.send_to_any(request, number).await.status() == Some(204)
    }

    async fn retire(&self, number: usize) -> Result<()> {
        self.clients.set_member(number, false);
        let mut machines = self.machines.lock().await;
        let machine = &mut machines[number];
        machine.kill().await?;
        // A removed manager may exit on its own, so this does not count as a crash.
        machine.take_exit_status();
        machine.wipe()?;
        (machine.deployed, machine.is_changing_membership) = (false, false);
        Ok(())
    }

    /// Requests a leadership transfer, which the group may reject.
    pub async fn transfer_leadership(&self, to: usize) {
        let request = HttpRequest::json("POST", "/v1/leadership", &json!({"to": manager_name(to)}));
        self.send_to_any(request, to).await;
    }

    /// Sends the request to a random member, avoiding `excluded` if there is another.
    async fn send_to_any(&self, request: HttpRequest, excluded: usize) -> SendOutcome {
        let mut members = self.clients.members();
        if members.len() > 1 {
            members.retain(|number| *number != excluded);
        }
        let target = members.choose(&mut rand::rng()).copied().unwrap_or(0);
        self.clients
            .send(target, request, MEMBERSHIP_CHANGE_TIMEOUT)
            .await
    }

    /// Finishes pending removals and checks that the group becomes healthy. All faults must be healed first.
    ///
    /// # Errors
    /// A process or file operation fails.
    pub async fn check_membership(&self) -> Result<CheckResult> {
        for number in self.deployed().await {
            if self.machines.lock().await[number].is_changing_membership {
                self.leave(number).await?;
            }
        }
        let is_healthy = self.wait_until_healthy(FINAL_HEALTH_TIMEOUT).await;
        Ok(match self.health_problem().await {
            Some(problem) if !is_healthy => CheckResult::fail("members", problem, Vec::new()),
            _ => CheckResult::pass(
                "members",
                format!("{} managers", self.deployed().await.len()),
            ),
        })
    }
}

fn manager_name(number: usize) -> String {
    format!("manager-{}", number + 1)
}
