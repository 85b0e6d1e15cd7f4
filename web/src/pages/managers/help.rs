//! Explains the consequences of manager failures, and how to recover from a lost quorum.

use crate::data::store::AppStore;
use crate::pure::event::StatusMark;
use crate::pure::nodes::shortest_lease;
use crate::pure::{clock, format};
use crate::ui::command::CopyableCommand;
use crate::ui::mark::MarkIcon;
use krakend_api::ManagerRole;
use leptos::prelude::*;

/// Lists how many managers can fail, and the consequence of each kind of failure.
#[component]
pub fn FailureScenarios(store: AppStore) -> impl IntoView {
    let rows = move || {
        let voters = store
            .status
            .with(|s| s.value.as_ref().map_or(0, |s| s.voters));
        let can_lose = store
            .status
            .with(|s| s.value.as_ref().map_or(0, |s| s.can_lose));
        let now = store.clock_ms.get();
        let lease = store
            .nodes
            .with(|n| shortest_lease(n.value.as_deref().unwrap_or_default(), now));
        let lease = lease.map(format::duration);
        let mut rows: Vec<(StatusMark, String, String)> = Vec::new();
        if can_lose > 0 {
            rows.push((
                StatusMark::Applied,
                format::managers(can_lose),
                "writes continue with a new leader".to_owned(),
            ));
        }
        if can_lose + 1 < voters {
            rows.push((
                StatusMark::Refused,
                format::managers(can_lose + 1),
                "no changes, nodes keep serving".to_owned(),
            ));
        }
        rows.push((
            StatusMark::Refused,
            "all managers".to_owned(),
            "nodes serve until their lease expires".to_owned(),
        ));
        if let Some(lease) = lease {
            rows.push((
                StatusMark::Held,
                format!("all, for {lease}"),
                "nodes switch to the free version".to_owned(),
            ));
        }
        let backup = store.status.with(|s| {
            let backup = s.value.as_ref()?.last_backup.as_ref()?;
            let at = clock::parse(&backup.at)?;
            let at = store.zone().format_datetime(at, store.clock_ms.get());
            Some(format!("restore the backup of {at} on {}", backup.manager))
        });
        rows.push((
            StatusMark::Dot,
            "all disks lost".to_owned(),
            backup.unwrap_or_else(|| "no scheduled backup yet".to_owned()),
        ));
        rows.push((
            StatusMark::Dot,
            "unreachable for a day".to_owned(),
            "removed while 3 voters remain".to_owned(),
        ));
        rows.into_iter().map(|(mark, scenario, consequence)| view! { <li><MarkIcon mark /> <span>{scenario}</span> <span class="grow"></span> <small>{consequence}</small></li> }).collect_view()
    };
    view! {
        <section class="cell" aria-labelledby="lost-title">
            <div class="cell-head"><h2 id="lost-title">"If managers fail"</h2></div>
            <ul class="rows consequences">{rows}</ul>
        </section>
    }
}

/// Shown while there is no leader. Explains how to recover, and which functions still work.
#[component]
pub fn RecoveryGuide(store: AppStore) -> impl IntoView {
    let unreachable_names = move || {
        let names: Vec<String> = store.managers.with(|m| {
            m.value
                .iter()
                .flatten()
                .filter(|m| m.role == ManagerRole::Unreachable)
                .map(|m| m.name.clone())
                .collect()
        });
        if names.is_empty() {
            "the unreachable managers".to_owned()
        } else {
            names.join(" or ")
        }
    };
    let this_manager = move || {
        store.status.with(|s| {
            s.value
                .as_ref()
                .map(|s| s.answered_by_name.clone())
                .unwrap_or_default()
        })
    };
    view! {
        <section class="cell what-to-do" aria-labelledby="todo-title">
            <h2 id="todo-title">"What to do"</h2>
            <ol>
                <li><strong>"Start " {unreachable_names} " again"</strong> <p>"A majority is enough. The group then elects a leader, and no data is lost."</p>
                    <CopyableCommand text="sudo systemctl start krakend-cluster-manager" /></li>
                <li><strong>"Only if their disks are lost: recover from " {this_manager}</strong> <p>"This makes it a group of one. Entries that only the lost managers had are gone; the dry run lists them."</p>
                    <CopyableCommand text="krakend-cluster-manager recover --dry-run" /></li>
            </ol>
            <h2>"Until then"</h2>
            <ul class="rows consequences">
                <li><MarkIcon mark=StatusMark::Applied /> <span>"Traffic"</span> <span class="grow"></span> <small>"nodes keep serving their current configuration"</small></li>
                <li><MarkIcon mark=StatusMark::Applied /> <span>"Reading"</span> <span class="grow"></span> <small>{move || format!("from {}, possibly outdated", this_manager())}</small></li>
                <li><MarkIcon mark=StatusMark::Refused /> <span>"Publishing, joining, tokens, licence"</span> <span class="grow"></span> <small>"rejected with 503, nothing is left half done"</small></li>
            </ul>
        </section>
    }
}
