//! Warns that the draft starts from a version whose source lives elsewhere, so that the next publication from there undoes it.

use crate::data::drafts::TeamOrigin;
use crate::data::resource;
use crate::data::store::AppStore;
use crate::pure::event::StatusMark;
use crate::ui::mark::MarkIcon;
use leptos::prelude::*;
use serde::Deserialize;

/// The fields of a version that say where it came from.
#[derive(Deserialize)]
struct VersionOrigin {
    number: u64,
    author: String,
    #[serde(default)]
    from_pipeline: bool,
    #[serde(default)]
    from_template: bool,
    #[serde(default)]
    teams: Vec<serde::de::IgnoredAny>,
}

/// A bold lead and the remaining text, if the version came from a template or a pipeline.
pub type OriginWarning = Memo<Option<(String, String)>>;

pub fn warning(
    store: AppStore,
    version: Signal<Option<u64>>,
    team_origin: RwSignal<Option<TeamOrigin>>,
) -> OriginWarning {
    let origin = resource::once::<VersionOrigin>(store, move || {
        let url = |number| store.fleet_path(&format!("versions/{number}?consistency=stale"));
        version.get().map_or_else(String::new, url)
    });
    // A freeze binds the members of a team as it binds pipelines, so the flag does not tell them apart.
    let describe = |it: &VersionOrigin| {
        let (lead, source) = if it.from_template {
            ("was rendered from a template".to_owned(), "the template")
        } else if it.from_pipeline && it.teams.is_empty() {
            (
                format!("was published by a pipeline or script, as {}", it.author),
                "its source",
            )
        } else {
            return None;
        };
        let rest = format!(
            "Changes made here do not reach {source}, and the next publication from there replaces them."
        );
        Some((format!("v{} {lead}.", it.number), rest))
    };
    Memo::new(move |_| {
        if let Some(team) = &*team_origin.read() {
            team.document["@bundle"].get("sources")?;
            let rest = "Changes made here do not reach the template, and the next publication from there replaces them.";
            return Some((
                "These endpoints were rendered from a template.".to_owned(),
                rest.to_owned(),
            ));
        }
        version
            .get()
            .and(origin.with(|it| it.value.as_ref().and_then(describe)))
    })
}

#[component]
pub fn OriginNotice(warning: OriginWarning) -> impl IntoView {
    move || {
        warning.get().map(|(lead, rest)| view! {
            <p class="origin-notice" role="note" data-testid="origin"><MarkIcon mark=StatusMark::Unreachable /> <span><strong>{lead}</strong> " " {rest}</span></p>
        })
    }
}
