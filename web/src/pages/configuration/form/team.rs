//! Names the team that owns an endpoint of the draft.

use super::FormState;
use crate::pages::configuration::team_publish::TeamPublishButton;
use crate::pure::team;
use krakend_api::Team;
use leptos::prelude::*;

impl FormState {
    pub(super) fn owner(self, path: &str) -> Option<Team> {
        self.draft
            .teams
            .with(|teams| team::owner(teams, path).cloned())
    }
}

pub fn owner_notice(form: FormState, owner: Team) -> AnyView {
    let text = format!(
        "Belongs to team {}, and goes through its queue.",
        owner.name
    );
    view! {
        <div class="form-head">
            <span class="context">{text}</span>
            <span class="grow"></span>
            <TeamPublishButton store=form.store draft=form.draft owner class="small" testid="publish-team" />
        </div>
    }
    .into_any()
}
