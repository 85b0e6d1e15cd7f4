//! Reads a publication's query parameters, which are the same for every owner and for a check.

use axum::{
    extract::{FromRequestParts, Query, rejection::QueryRejection},
    http::{StatusCode, request::Parts},
};
use krakend_domain::{ChangeKind, ChangeRequest, Commit, FleetName, Owner, Repetition};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::http::{
    ApiContext,
    auth::caller::ApiCaller,
    handlers::{
        configuration::check_message_length,
        staged::{judge::JudgeOptionsQuery, options::RolloutOptionsQuery},
    },
    problem::ApiError,
};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ChangeQuery {
    /// Description of the change
    #[serde(default)]
    #[param(max_length = 500)]
    message: String,
    /// Publish content again that has failed a canary, or was rejected or rolled back, or that replaces another
    /// author's fix
    retry: Option<bool>,
    /// Publish nothing if the caller's last publication had this content, whatever became of it
    if_changed: Option<bool>,
    /// Create a version even if the newest has the same content. Only for the platform
    #[serde(default)]
    #[param(default = false)]
    even_if_unchanged: bool,
    /// The Git commit that the content comes from
    #[param(pattern = "^[0-9a-fA-F]{7,64}$")]
    commit: Option<String>,
    /// The owner's `last_commit` with which you have compared `commit`, or empty if it had none. If it has another by now, the
    /// response is 409 `stale-commit`
    #[param(pattern = "^([0-9a-fA-F]{7,64})?$")]
    after_commit: Option<String>,
}

pub struct RequestQueries {
    change: ChangeQuery,
    rollout: RolloutOptionsQuery,
    judge: JudgeOptionsQuery,
}

impl<S: Sync> FromRequestParts<S> for RequestQueries {
    type Rejection = QueryRejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, QueryRejection> {
        Ok(Self {
            change: Query::try_from_uri(&parts.uri)?.0,
            rollout: Query::try_from_uri(&parts.uri)?.0,
            judge: Query::try_from_uri(&parts.uri)?.0,
        })
    }
}

impl RequestQueries {
    /// Returns the request, and the caller with its override.
    pub fn into_request(
        self,
        api: &ApiContext,
        caller: ApiCaller,
        fleet: &FleetName,
        owner: Owner,
    ) -> Result<(ApiCaller, ChangeRequest), ApiError> {
        let Self {
            change,
            rollout,
            judge,
        } = self;
        let mut caller = caller.with_override(rollout.override_reason.as_deref())?;
        caller.narrow_to_owner(Some(fleet), owner.team())?;
        check_message_length(&change.message)?;
        let mut options = rollout.into_options(&caller)?;
        if options.urgent.is_some() && caller.is_team_member() {
            let detail = "a team's token cannot skip the canary: roll back, or ask an operator to publish with `--now`";
            return Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden", detail));
        }
        // Clients confirm removals also when there are none, so an enforced policy ignores that.
        let is_enforced = api
            .group
            .inspect(|state| state.enforcement(fleet).is_some());
        if is_enforced && caller.override_reason.is_none() {
            options.removals_confirmed = false;
        }
        let repetition = if change.if_changed == Some(true) {
            Repetition::IfChanged
        } else if change.even_if_unchanged && owner == Owner::Platform {
            Repetition::Always
        } else {
            Repetition::UnlessPresent
        };
        let request = ChangeRequest {
            commit: parse_commit(&change)?,
            message: change.message,
            options,
            judge: judge.into_options()?,
            is_retry: change.retry == Some(true),
            repetition,
            ..ChangeRequest::new(ChangeKind::Publish(owner), &caller.name)
        };
        Ok((caller, request))
    }
}

fn parse_commit(query: &ChangeQuery) -> Result<Option<Commit>, ApiError> {
    let is_id =
        |id: &str| (7..=64).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = query.commit.as_deref();
    let after = query.after_commit.as_deref();
    if !id.is_none_or(is_id) || after.is_some_and(|after| !after.is_empty() && !is_id(after)) {
        let detail = "a commit has 7 to 64 hexadecimal digits, as `git rev-parse HEAD` prints them";
        return Err(ApiError::bad_request("bad-query", detail));
    }
    Ok(id.map(|id| Commit {
        id: id.to_ascii_lowercase(),
        after: after.map(str::to_ascii_lowercase),
    }))
}
