//! What a gateway would say of the draft.

use super::compare::{Changes, last_day, removes};
use super::editor::Draft;
use crate::data::api::{self, Failure};
use crate::data::store::Store;
use crate::pure::event::Mark;
use crate::pure::{format, lines, route};
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::{self as wire, ConfigurationDiff, Finding, FindingSummary};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// What the field of the text is described by.
pub const SUMMARY: &str = "check-summary";

/// The newest answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The text that was checked.
    pub text: String,
    /// Each place.
    pub findings: Vec<Finding>,
    /// Each kind once.
    pub kinds: Vec<FindingSummary>,
    pub at_ms: i64,
    pub took_ms: u64,
    /// Where it is not the configuration that is wrong.
    pub failure: Option<String>,
}

impl Checked {
    /// Kinds of findings of a severity.
    pub fn count(&self, severity: &str) -> usize {
        self.kinds
            .iter()
            .filter(|k| k.first.severity == severity)
            .count()
    }

    /// Takes what another look at the same text found.
    pub fn take(&mut self, found: wire::Checked) {
        self.kinds = match found.summary.is_empty() {
            // An older manager tells of places alone.
            true => found.findings.iter().map(single).collect(),
            false => found.summary,
        };
        self.findings = found.findings;
    }

    /// True when this text may be published.
    pub fn passes(&self, text: &str) -> bool {
        self.text == text && self.failure.is_none() && self.count("error") == 0
    }
}

/// Checks the draft without publishing it.
pub fn run(store: Store, draft: Draft) {
    if draft.checking.get_untracked() {
        return;
    }
    draft.checking.set(true);
    let (text, fleet) = (draft.text.get_untracked(), store.fleet_name.get_untracked());
    let begun = store.now_ms();
    spawn_local(async move {
        let path = format!("/v1/fleets/{}/check?summary=true", route::encode(&fleet));
        let (found, failure) = match api::write(Method::POST, &path, Some(&text), &[]).await {
            Ok(answer) => (read(&answer), None),
            Err(failure) => split(failure),
        };
        let at_ms = store.now_ms();
        let mut checked = Checked {
            text,
            findings: Vec::new(),
            kinds: Vec::new(),
            at_ms,
            took_ms: u64::try_from(at_ms - begun).unwrap_or(0),
            failure,
        };
        checked.take(found);
        draft.checked.set(Some(checked));
        draft.checking.set(false);
    });
}

fn read(answer: &str) -> wire::Checked {
    let places = |_| {
        let findings = api::parse(answer).unwrap_or_default();
        let summary = Vec::new();
        wire::Checked { findings, summary }
    };
    api::parse(answer).unwrap_or_else(places)
}

fn single(finding: &Finding) -> FindingSummary {
    FindingSummary {
        first: finding.clone(),
        count: 1,
    }
}

/// What is wrong with the document, or with the request.
pub fn split(failure: Failure) -> (wire::Checked, Option<String>) {
    match failure.problem() {
        Some(problem) if !problem.findings.is_empty() => (found(problem), None),
        _ => (wire::Checked::default(), Some(failure.text())),
    }
}

/// What a refusal says of the document.
pub fn found(problem: &wire::Problem) -> wire::Checked {
    wire::Checked {
        findings: problem.findings.clone(),
        summary: problem.summary.clone(),
    }
}

/// The findings, the message, and what changed against the serving version.
#[component]
pub fn Findings(store: Store, draft: Draft) -> impl IntoView {
    let summary = move || {
        draft.checked.with(|c| match c {
            None => "not run yet".to_owned(),
            Some(c) if c.failure.is_some() => "failed".to_owned(),
            Some(c) => {
                let counts = ["error", "warning"].map(|kind| (c.count(kind) as u64, kind));
                let found = counts.iter().filter(|(n, _)| *n > 0);
                let found: Vec<_> = found.map(|(n, kind)| format::count(*n, kind)).collect();
                match found.is_empty() {
                    true => "No problems found".to_owned(),
                    false => found.join(", "),
                }
            }
        })
    };
    let when = move || {
        draft.checked.with(|c| {
            c.as_ref().map(|c| {
                format!(
                    "{}, {}",
                    store.zone().seconds(c.at_ms),
                    format::took(c.took_ms)
                )
            })
        })
    };
    let old = move || {
        draft.checked.with(|c| {
            c.as_ref()
                .is_some_and(|c| draft.text.with(|t| *t != c.text))
        })
    };
    let list = move || {
        draft.checked.with(|c| {
            let c = c.as_ref()?;
            if let Some(failure) = &c.failure {
                return Some(view! { <p class="failed"><MarkIcon mark=Mark::Refused /> <span>{failure.clone()}</span></p> }.into_any());
            }
            let rows = c.kinds.iter().map(|kind| {
                let at = c.findings.iter().position(|f| *f == kind.first);
                finding(draft, at, kind)
            });
            let rows = rows.collect_view();
            Some(view! { <ul class="findings" data-testid="findings">{rows}</ul> }.into_any())
        })
    };
    view! {
        <aside class="editor-side">
            <section class="cell" aria-labelledby="check-title">
                <div class="cell-head"><h2 id="check-title">"Check"</h2> <span class="context" role="status" id=SUMMARY data-testid="check-summary">{summary}</span> <span class="grow"></span> <span class="context">{when}</span></div>
                {move || old().then(|| view! { <p class="note">"The text has changed since this check."</p> })}
                {list}
            </section>
            <super::publish::Message store />
            <Against store draft parent=Signal::derive(move || store.of_fleet(|f| f.completed_version).or(draft.parent.get().map(|p| p.0))) />
        </aside>
    }
}

/// Class, mark and word of a finding.
pub fn grade(finding: &Finding) -> (&'static str, Mark, &'static str) {
    match finding.severity.as_str() {
        "error" => ("error", Mark::Refused, "Error"),
        _ => ("warning", Mark::Unreachable, "Warning"),
    }
}

fn finding(draft: Draft, at: Option<usize>, kind: &FindingSummary) -> impl IntoView + use<> {
    let finding = &kind.first;
    let (line, column) = (finding.line as usize, finding.column as usize);
    let (_, mark, word) = grade(finding);
    let now = move |lines: &Vec<Option<usize>>| at.and_then(|at| *lines.get(at)?).unwrap_or(line);
    let jump = move |_| {
        let line = draft.lines.with_untracked(now);
        let units = draft.text.with_untracked(|t| lines::units(t, line, column));
        if let Some(field) = draft.field.get_untracked() {
            let units = u32::try_from(units).unwrap_or(0);
            field.set_selection_range(units, units).unwrap_or_default();
            // After the caret is there: then the browser scrolls to it.
            field.focus().unwrap_or_default();
            draft.cursor.set((line, column));
        }
    };
    let line = move || draft.lines.with(now);
    let places = (kind.count > 1).then(|| format!(" First of {} places.", kind.count));
    view! {
        <li>
            <MarkIcon mark />
            <span><span class="reader">{word} ": "</span> {finding.message.clone()} {places}</span>
            <button type="button" class="link mono" aria-label=move || format!("Go to {}:{column}, line and column", line()) on:click=jump>{move || format!("{}:{column}", line())}</button>
        </li>
    }
}

/// The structural difference of the draft to a version, where the manager can tell.
#[component]
pub fn Against(store: Store, draft: Draft, parent: Signal<Option<u64>>) -> impl IntoView {
    let diff = RwSignal::new(None::<ConfigurationDiff>);
    let wanted = move || diff.with(|d| d.as_ref().is_some_and(removes));
    let served = last_day(store, Signal::derive(wanted));
    Effect::new(move |_| {
        let passed = draft.checked.with(|c| {
            c.as_ref()
                .filter(|c| c.passes(&c.text))
                .map(|c| c.text.clone())
        });
        diff.set(None);
        if let (Some(text), Some(parent)) = (passed, parent.get()) {
            let path = format!(
                "/v1/fleets/{}/diff?from={parent}",
                route::encode(&store.fleet_name.get_untracked())
            );
            spawn_local(async move {
                // An older manager cannot compare a draft: then nothing is shown.
                if let Ok(answer) = api::write(Method::POST, &path, Some(&text), &[]).await {
                    diff.set(api::parse(&answer).ok());
                }
            });
        }
    });
    move || {
        diff.get().map(|d| {
            let title = format!("Changes since v{}", d.from);
            view! {
                <section class="cell" aria-label=title.clone()>
                    <div class="cell-head"><h2>{title.clone()}</h2></div>
                    <Changes changes=d.changes served />
                </section>
            }
        })
    }
}
