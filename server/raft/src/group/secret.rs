//! Ensures that the group switches to a secret only once every voter holds it.

use std::collections::BTreeMap;

use krakend_domain::{Command, ManagerSecrets, SecretId, voters_without};
use uuid::Uuid;

use super::GroupInner;
use crate::{error::ProposeError, network::ReportedSecrets, types::MemberId};

impl GroupInner {
    pub(super) fn set_secrets(&self, holds: &[SecretId], uses: SecretId) {
        let holds = holds.to_vec();
        self.local.secrets.set(&ReportedSecrets { uses, holds });
    }

    /// Which secrets each member holds, as far as this manager knows.
    pub(super) fn secret_holders(&self) -> Vec<ManagerSecrets> {
        let me = self.local.id();
        let members = self.status().members.into_iter();
        let mut holders: Vec<_> = members
            .map(|member| ManagerSecrets {
                id: member.id,
                secrets: self
                    .local
                    .secrets
                    .get(MemberId(member.id), me)
                    .map(|reported| reported.holds),
                name: member.node.name,
                voter: member.voter,
            })
            .collect();
        holders.sort_by(|a, b| a.name.cmp(&b.name));
        holders
    }

    /// Which secret each member uses, as far as this manager knows.
    pub(super) fn secrets_used(&self) -> BTreeMap<Uuid, SecretId> {
        let me = self.local.id();
        let members = self.status().members.into_iter();
        let reported =
            members.map(|member| (member.id, self.local.secrets.get(MemberId(member.id), me)));
        reported
            .filter_map(|(id, reported)| Some((id, reported?.uses)))
            .collect()
    }

    /// Rejects a `UseSecret` command unless every voter holds that secret. Runs only on the leader.
    pub(super) fn check_secret(&self, command: &Command) -> Result<(), ProposeError> {
        let id = match command.unwrapped() {
            Command::UseSecret { id, .. } => *id,
            _ => return Ok(()),
        };
        let holders = self.secret_holders();
        let missing = voters_without(id, &holders);
        let Some(first) = missing.first() else {
            return Ok(());
        };
        let manager = match &first.secrets {
            Some(_) => first.name.clone(),
            None => format!("{} (it has not answered this leader)", first.name),
        };
        Err(ProposeError::SecretNotHeld {
            secret: id.to_string(),
            manager,
        })
    }
}
