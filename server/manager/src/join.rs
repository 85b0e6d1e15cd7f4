//! Joins a new manager to an existing group by exchanging a join token for the group secret and the peers' addresses.
//!
//! The token is single-use, expires after an hour by default, and pins the CA of the TLS connection. Only admins can create one,
//! and it is safer than copying the secret by hand.

use std::{fs, path::Path, time::Duration};

use anyhow::Context;
use krakend_proto::{
    join::{DirectDialer, JoinRole, JoinToken, connect, enrolment_tls},
    node::{EnrollManagerRequest, EnrollManagerResponse},
};
use krakend_settings::{read_token, strip_whitespace};
use krakend_storage::write_atomic;
use tonic::Code;
use zeroize::Zeroizing;

use crate::{exit::StartupSettingsError, settings::ManagerConfig, trust::GroupSecret};

/// Stores the peers' addresses until this manager is a member.
const PEERS_FILE: &str = "join-peers";
/// Stores the nonce that identifies this manager when it retries, in case the response was lost after the token was used up.
const NONCE_FILE: &str = "join-nonce";
const NONCE_BYTES: usize = 32;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// If `join` is set, fetches the group secret and the peers once, and fills in `peers`. Otherwise does nothing.
pub async fn prepare(mut settings: ManagerConfig) -> anyhow::Result<ManagerConfig> {
    if settings.join.is_empty() {
        return Ok(settings);
    }
    let peers_file = settings.data_dir.join(PEERS_FILE);
    if !krakend_settings::exists(&settings.secret_file) {
        fs::create_dir_all(&settings.data_dir)
            .with_context(|| format!("making {}", settings.data_dir.display()))?;
        let token = join_token(&settings.join_token_file)?;
        let nonce = nonce(&settings.data_dir)?;
        let response = enroll(&settings, &token, &nonce).await?;
        save_enrollment(&settings, response, &peers_file)?;
        // Remove the nonce, because together with the token it could fetch the group secret again.
        if let Err(error) = fs::remove_file(settings.data_dir.join(NONCE_FILE)) {
            tracing::debug!("{NONCE_FILE} stays: {error}");
        }
    }
    let peers = fs::read_to_string(&peers_file).map_err(|error| {
        StartupSettingsError(format!(
            "{} cannot be read ({error}): remove {} to enrol again, or name the managers in `peers` instead of `join`",
            peers_file.display(),
            settings.secret_file.display()
        ))
    })?;
    settings.peers = peers.lines().map(str::to_owned).collect();
    Ok(settings)
}

/// Reads the join token from the environment, or else from the token file.
pub(crate) fn join_token(path: &Path) -> anyhow::Result<JoinToken> {
    const ADVICE: &str =
        "create one with `krakend-cluster-manager managers add` on a manager of the group";
    let invalid =
        |reason: String| StartupSettingsError(format!("the join token {reason}; {ADVICE}"));
    let text = std::env::var("KRAKEND_CM_JOIN_TOKEN").map(Zeroizing::new);
    let (text, origin) = match text.ok().filter(|it| !it.trim().is_empty()) {
        Some(text) => (text, "KRAKEND_CM_JOIN_TOKEN".into()),
        None => {
            let secret = read_token(path).map_err(|error| {
                if error.is_missing() {
                    invalid(error.to_string())
                } else {
                    StartupSettingsError(format!("the join token {error}"))
                }
            })?;
            (secret.text, path.display().to_string())
        }
    };
    let join_token = JoinToken::parse(&strip_whitespace(&text));
    let join_token =
        join_token.map_err(|error| invalid(format!("in {origin} is none: {error}")))?;
    match join_token.role {
        JoinRole::Manager => Ok(join_token),
        JoinRole::Node => Err(invalid("is for a node, not for a manager".into()).into()),
    }
}

/// Loads or creates the nonce. It stays the same across restarts until this manager has enrolled.
fn nonce(data_dir: &Path) -> anyhow::Result<Vec<u8>> {
    let path = data_dir.join(NONCE_FILE);
    match fs::read(&path) {
        Ok(nonce) if nonce.len() == NONCE_BYTES => return Ok(nonce),
        _ => {}
    }
    let nonce: [u8; NONCE_BYTES] = rand::random();
    write_atomic(&path, &nonce)?;
    Ok(nonce.into())
}

/// Tries the managers in sequence until one accepts the token. A lagging manager may not know a new token yet, so a rejection is
/// final only if none accepted it in two rounds.
async fn enroll(
    settings: &ManagerConfig,
    token: &JoinToken,
    nonce: &[u8],
) -> anyhow::Result<EnrollManagerResponse> {
    let mut rounds = 0;
    loop {
        let mut rejection = None;
        for address in settings.join.iter().chain(&token.managers) {
            match enroll_at(address, token, nonce).await {
                Ok(response) => return Ok(response),
                Err(EnrollmentError::TokenRejected(reason)) => rejection = Some(reason),
                Err(EnrollmentError::Transient(reason)) if rounds == 0 => {
                    tracing::warn!("joining through {address}: {reason}; trying again");
                }
                Err(EnrollmentError::Transient(reason)) => {
                    tracing::debug!("joining through {address}: {reason}");
                }
            }
        }
        if let Some(reason) = rejection.filter(|_| rounds > 0) {
            return Err(StartupSettingsError(reason).into());
        }
        rounds += 1;
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

enum EnrollmentError {
    TokenRejected(String),
    Transient(String),
}

async fn enroll_at(
    address: &str,
    token: &JoinToken,
    nonce: &[u8],
) -> Result<EnrollManagerResponse, EnrollmentError> {
    let transient = |reason: String| EnrollmentError::Transient(reason);
    let tls = enrolment_tls(token.ca_sha256).map_err(|error| transient(error.to_string()))?;
    let mut connection = connect(&DirectDialer, address, tls)
        .await
        .map_err(|error| transient(error.to_string()))?;
    let request = EnrollManagerRequest {
        token_id: token.id.as_bytes().to_vec().into(),
        token_secret: token.secret.to_vec().into(),
        nonce: nonce.to_vec().into(),
    };
    let response =
        tokio::time::timeout(RESPONSE_TIMEOUT, connection.client.enroll_manager(request))
            .await
            .map_err(|_| transient(format!("no answer in {RESPONSE_TIMEOUT:?}")))?;
    match response {
        Ok(response) => Ok(response.into_inner()),
        Err(status) if status.code() == Code::PermissionDenied => {
            Err(EnrollmentError::TokenRejected(status.message().into()))
        }
        Err(status) => Err(transient(status.message().into())),
    }
}

/// Writes the peers first and the secret last, because the secret file marks the enrolment as complete.
fn save_enrollment(
    settings: &ManagerConfig,
    mut response: EnrollManagerResponse,
    peers_file: &Path,
) -> anyhow::Result<()> {
    let mut all = std::mem::take(&mut response.group_secrets);
    if all.is_empty() {
        all.push(std::mem::take(&mut response.group_secret));
    }
    let secrets: Option<Vec<_>> = all.iter().map(|it| GroupSecret::from_bytes(it)).collect();
    let secrets = secrets
        .context("the manager sent no group secret: its version is incompatible with this one")?;
    write_atomic(peers_file, response.peers.join("\n").as_bytes())?;
    GroupSecret::write_all(&secrets, &settings.secret_file)?;
    tracing::info!(
        "the group secret is in {}; joining through {}",
        settings.secret_file.display(),
        response.peers.join(", ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_new_manager_is_known_by_the_same_nonce_after_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let first = nonce(dir.path()).expect("a nonce");
        assert_eq!(nonce(dir.path()).expect("the same"), first);
        let file = dir.path().join(NONCE_FILE);
        let mode = fs::metadata(&file).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        // A truncated nonce file, for example from an interrupted write, is replaced.
        fs::write(&file, &first[1..]).expect("written");
        assert_ne!(nonce(dir.path()).expect("another"), first);
    }
}
