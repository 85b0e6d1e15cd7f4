//! Provisions a group from files and variables, so that no commands are needed after startup: join secrets with their fleets,
//! tokens and a licence. The files are reloaded every few seconds, because Kubernetes replaces mounted Secrets in a running pod.

mod inputs;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{
    ClusterState, Command, IdentityCommand, LicenseRecord, NewToken, TokenRecord, TokenRole,
    TokenScope,
};
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    exit::StartupSettingsError,
    licensing::{self, LicenseService},
    propose::propose,
    settings::ManagerConfig,
};
pub use inputs::ProvisionInputs;

const STEP_INTERVAL: Duration = Duration::from_millis(250);
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// A rejected licence is retried, because the cause may be temporary: another manager was unreachable, or the licence is not
/// valid yet.
const LICENSE_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The `created_by` of the tokens that are managed here.
pub const TOKEN_AUTHOR: &str = "fleet_token_file";

/// Holds the provisioned secrets, tokens and licence as they were last read.
pub struct Provisioner {
    settings: Arc<ManagerConfig>,
    inputs: RwLock<Arc<ProvisionInputs>>,
    /// Why the licence in the settings was rejected. Only a leader tries to install it.
    license_error: RwLock<Option<String>>,
}

impl Provisioner {
    /// # Errors
    /// An input cannot be used.
    pub fn open(settings: Arc<ManagerConfig>) -> Result<Self, StartupSettingsError> {
        let inputs = ProvisionInputs::from_process(&settings);
        if let Some(error) = inputs.errors.first() {
            return Err(StartupSettingsError(error.to_string()));
        }
        Ok(Self {
            settings,
            inputs: RwLock::new(Arc::new(inputs)),
            license_error: RwLock::default(),
        })
    }

    pub fn inputs(&self) -> Arc<ProvisionInputs> {
        self.inputs.read().clone()
    }

    /// The error of the first input that cannot be used, for an alarm.
    pub fn error(&self) -> Option<String> {
        let license_error = self.license_error.read();
        let unreadable = self.inputs().errors.first().map(ToString::to_string);
        unreadable.or_else(|| license_error.clone())
    }

    fn set_license_error(&self, error: Option<String>) {
        *self.license_error.write() = error;
    }

    /// Reloads the provisioning inputs, and logs the errors that are new.
    async fn reload(&self) {
        let settings = self.settings.clone();
        let Ok(inputs) =
            tokio::task::spawn_blocking(move || ProvisionInputs::from_process(&settings)).await
        else {
            return;
        };
        let known: BTreeSet<_> = self
            .inputs()
            .errors
            .iter()
            .map(ToString::to_string)
            .collect();
        for error in inputs
            .errors
            .iter()
            .filter(|it| !known.contains(&it.to_string()))
        {
            tracing::error!("{error}");
        }
        *self.inputs.write() = Arc::new(inputs);
    }
}

/// Rereads the provisioning inputs periodically until the manager stops. On the leader, also creates the missing fleets and tokens,
/// revokes provisioned tokens that were removed from the inputs, and installs the licence.
pub async fn run(
    provisioner: Arc<Provisioner>,
    licensing: Arc<LicenseService>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let group = &licensing.group;
    let mut read_at = Instant::now();
    let mut tried_license: Option<(String, Instant)> = None;
    let mut checked_admin_token = None;
    while stop
        .run_until_cancelled(tokio::time::sleep(STEP_INTERVAL))
        .await
        .is_some()
    {
        if read_at.elapsed() >= READ_INTERVAL {
            provisioner.reload().await;
            read_at = Instant::now();
        }
        let view = group.stale();
        if view.leader != Some(group.identity().manager_id) {
            tried_license = None;
            provisioner.set_license_error(None);
            continue;
        }
        let inputs = provisioner.inputs();
        if let Some(digest) = inputs.admin_token
            && view.state.tokens().next().is_some()
            && checked_admin_token.replace(digest) != Some(digest)
            && view.state.tokens().all(|it| it.sha256 != digest)
        {
            tracing::warn!(
                "the token of `admin_token_file` has no effect, because it counts only when a group forms: use `token create` and `token revoke` to replace an admin token"
            );
        }
        for command in plan(&view.state, &inputs) {
            if let Err(error) = propose(group, command).await {
                tracing::debug!("a fleet or token of the settings is not in place yet: {error}");
                break;
            }
        }
        let installed = view.state.license().map(|it| &it.token);
        let Some(license) = inputs.license.as_ref().filter(|it| Some(*it) != installed) else {
            provisioner.set_license_error(None);
            continue;
        };
        if tried_license
            .as_ref()
            .is_none_or(|(tried, at)| tried != license || at.elapsed() >= LICENSE_RETRY_INTERVAL)
        {
            tried_license = Some((license.clone(), Instant::now()));
            let error = install_license(&licensing, license).await.err();
            let error =
                error.map(|it| format!("the licence of `license_file` is not installed: {it}"));
            if let Some(error) = &error {
                tracing::error!("{error}");
            }
            provisioner.set_license_error(error);
        }
    }
    Ok(())
}

/// Plans the commands that create the missing fleets and tokens, and revoke the provisioned tokens that are no longer in any file.
fn plan(state: &ClusterState, inputs: &ProvisionInputs) -> Vec<Command> {
    let with_secret = inputs.join_secrets.iter().map(|it| &it.0);
    let fleets: BTreeSet<_> = with_secret
        .chain(inputs.fleet_tokens.iter().map(|it| &it.0))
        .collect();
    let missing = fleets.into_iter().filter(|it| state.fleet(it).is_none());
    let mut commands: Vec<_> = missing
        .map(|name| Command::CreateFleet {
            name: name.clone(),
            by: "settings".into(),
        })
        .collect();
    for (fleet, sha256) in &inputs.fleet_tokens {
        if state.tokens().all(|it| it.sha256 != *sha256) {
            let record = TokenRecord {
                id: Uuid::new_v4(),
                name: format!("fleet-{fleet}"),
                role: TokenRole::Operator,
                sha256: *sha256,
                created_by: TOKEN_AUTHOR.into(),
                expires_ms: None,
            };
            let scope = TokenScope {
                fleets: vec![fleet.clone()],
                ..TokenScope::default()
            };
            // Managers of 0.4.0 hide other fleets only from a token that has details.
            let command = IdentityCommand::CreateToken(NewToken {
                record,
                scope,
                is_isolated: true,
                grant: None,
                teams: Default::default(),
            });
            commands.push(Command::Identity(Box::new(command)));
        }
    }
    let replaced = state.tokens().filter(|token| {
        token.created_by == TOKEN_AUTHOR
            && inputs.fleet_tokens.iter().all(|it| it.1 != token.sha256)
    });
    commands.extend(replaced.map(|token| Command::RevokeToken {
        id: token.id,
        by: TOKEN_AUTHOR.into(),
    }));
    commands
}

/// Installs the provisioned licence. An older licence from the file does not replace a renewal that an operator installed manually.
async fn install_license(licensing: &LicenseService, token: &str) -> anyhow::Result<()> {
    const AUTHOR: &str = "license_file";
    let approval = licensing::collect_votes(licensing, token).await;
    let claims = approval
        .map_err(|error| anyhow::anyhow!(error.text))?
        .license
        .claims;
    let installed = licensing.group.inspect(|state| state.license().cloned());
    if installed
        .is_some_and(|it| it.installed_by != AUTHOR && it.claims.expires_ms >= claims.expires_ms)
    {
        return Ok(());
    }
    let record = LicenseRecord {
        claims,
        token: token.into(),
        installed_by: AUTHOR.into(),
        installed_ms: 0,
    };
    propose(&licensing.group, Command::InstallLicense(record)).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Digest, FleetName, GatewayKind};

    use super::*;
    use crate::test_support::TestGroup;

    #[test]
    fn a_fleet_and_its_token_are_created_once_and_a_replaced_token_is_revoked() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let edge: FleetName = "edge".parse().expect("a name");
        for (values, steps) in [
            (&[1][..], 2),
            (&[1], 0),
            (&[], 1),
            (&[1], 1),
            (&[2, 1], 1),
            (&[2], 1),
        ] {
            let inputs = ProvisionInputs {
                fleet_tokens: values
                    .iter()
                    .map(|it| (edge.clone(), Digest([*it; 32])))
                    .collect(),
                ..ProvisionInputs::default()
            };
            let commands = plan(&group.state, &inputs);
            assert_eq!(commands.len(), steps, "{values:?}");
            for command in commands {
                group.apply(command);
            }
        }
        let token = |value| {
            group
                .state
                .authenticate(&Digest([value; 32]), 0)
                .map(|it| it.0.id)
        };
        assert_eq!(token(1), None);
        let scope = token(2).and_then(|id| group.state.token_scope(id));
        assert_eq!(scope.map(|it| &it.fleets[..]), Some(&[edge][..]));
    }
}
