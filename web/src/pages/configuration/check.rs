//! Checks the draft as a gateway would, and shows the findings.

use super::compare::ChangeList;
use super::draft::EditorDraft;
use crate::data::api::{self, RequestError};
use crate::data::store::AppStore;
use crate::pure::event::StatusMark;
use crate::pure::format;
use crate::pure::route::PageRoute;
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::{self as wire, ConfigurationDiff, Finding, FindingSummary};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The id of the check summary, which the editor's text area references in `aria-describedby`.
pub const SUMMARY_ID: &str = "check-summary";

/// The result of the latest check of the draft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DraftCheckResult {
    /// The text that was checked.
    pub text: String,
    /// Every finding, with its position in the text.
    pub findings: Vec<Finding>,
    /// One summary for each kind of finding.
    pub summaries: Vec<FindingSummary>,
    pub at_ms: i64,
    pub took_ms: u64,
    /// The error message if the check request failed for a reason other than an invalid configuration.
    pub failure: Option<String>,
    pub prediction: Option<wire::Prediction>,
}

impl DraftCheckResult {
    /// Counts the kinds of findings that have this severity.
    pub fn count(&self, severity: &str) -> usize {
        self.summaries
            .iter()
            .filter(|k| k.first.severity == severity)
            .count()
    }

    /// Replaces the findings with those from another check of the same text.
    pub fn set_findings(&mut self, result: wire::Checked) {
        self.summaries = result.summary;
        self.findings = result.findings;
    }

    /// Describes the warnings for the publish confirmation, each as a bold lead and the remaining text.
    pub fn warning_lines(&self) -> Vec<(String, String)> {
        const MAX_LINES: usize = 8;
        let line = |it: &FindingSummary| {
            let others = (it.count > 1).then(|| format!(" First of {} places.", it.count));
            (
                format!("Warning, line {}:", it.first.line),
                it.first.message.clone() + &others.unwrap_or_default(),
            )
        };
        // The confirmation has these from the diff.
        let consequences = [
            "undeclared-loss",
            "lost-protection",
            "lost-access",
            "lost-input",
            "new-host",
        ];
        let mut others = Vec::from_iter(&self.summaries);
        others.retain(|summary| !consequences.contains(&summary.first.code.as_str()));
        let mut lines: Vec<_> = others.iter().copied().take(MAX_LINES).map(line).collect();
        if let Some(more @ 1..) = others.len().checked_sub(MAX_LINES) {
            lines.push((
                format::count(more as u64, "more warning"),
                "in the check\u{2019}s list.".to_owned(),
            ));
        }
        lines
    }

    /// True when this text may be published.
    pub fn passes(&self, text: &str) -> bool {
        self.text == text && self.failure.is_none() && self.count("error") == 0
    }
}

/// Checks the draft without publishing it.
pub async fn run(store: AppStore, draft: EditorDraft) {
    if draft.checking.get_untracked() {
        return;
    }
    draft.checking.set(true);
    let text = draft.text.get_untracked();
    let started_ms = store.now_ms();
    let path = draft.url("check", &[("summary", "true")]);
    let (result, failure) = match api::post(&path, &text).await {
        Ok(checked) => (checked, None),
        Err(failure) => split_failure(failure),
    };
    let at_ms = store.now_ms();
    let mut checked = DraftCheckResult {
        text,
        findings: Vec::new(),
        summaries: Vec::new(),
        at_ms,
        took_ms: u64::try_from(at_ms - started_ms).unwrap_or(0),
        failure,
        prediction: result.prediction.clone(),
    };
    checked.set_findings(result);
    draft.check_result.set(Some(checked));
    draft.checking.set(false);
}

/// Converts a failed request into findings if the document is invalid, or into an error message otherwise.
pub fn split_failure(failure: RequestError) -> (wire::Checked, Option<String>) {
    match failure.problem() {
        Some(problem) if !problem.findings.is_empty() => (problem_findings(problem), None),
        _ => (wire::Checked::default(), Some(failure.message())),
    }
}

/// Extracts the findings from an error response.
pub fn problem_findings(problem: &wire::Problem) -> wire::Checked {
    wire::Checked {
        prediction: None,
        findings: problem.findings.clone(),
        summary: problem.summary.clone(),
    }
}

/// The editor's side panel: the findings, the publish message, and the changes against the serving version.
#[component]
pub fn FindingsPanel(store: AppStore, draft: EditorDraft) -> impl IntoView {
    let summary = move || {
        draft.check_result.with(|c| match c {
            None => "not run yet".to_owned(),
            Some(c) if c.failure.is_some() => "failed".to_owned(),
            Some(c) => {
                let counts = ["error", "warning"].map(|kind| (c.count(kind) as u64, kind));
                let found = counts.iter().filter(|(n, _)| *n > 0);
                let found: Vec<_> = found.map(|(n, kind)| format::count(*n, kind)).collect();
                if found.is_empty() {
                    "No problems found".to_owned()
                } else {
                    found.join(", ")
                }
            }
        })
    };
    let when = move || {
        draft.check_result.with(|c| {
            c.as_ref().map(|c| {
                format!(
                    "{}, {}",
                    store.zone().format_hms(c.at_ms),
                    format::elapsed(c.took_ms)
                )
            })
        })
    };
    let is_outdated = move || {
        draft.check_result.with(|c| {
            c.as_ref()
                .is_some_and(|c| draft.text.with(|t| *t != c.text))
        })
    };
    let list = move || {
        draft.check_result.with(|c| {
            let c = c.as_ref()?;
            if let Some(failure) = &c.failure {
                return Some(view! { <p class="failed"><MarkIcon mark=StatusMark::Refused /> <span>{failure.clone()}</span></p> }.into_any());
            }
            let rows = c.summaries.iter().map(|kind| {
                let index = c.findings.iter().position(|f| *f == kind.first);
                finding(store, draft, index, kind)
            });
            let rows = rows.collect_view();
            Some(view! { <ul class="findings" data-testid="findings">{rows}</ul> }.into_any())
        })
    };
    view! {
        <aside class="editor-side" aria-label="Check and publication">
            <section class="cell" aria-labelledby="check-title">
                <div class="cell-head"><h2 id="check-title">"Check"</h2> <span class="context" role="status" id=SUMMARY_ID data-testid="check-summary">{summary}</span> <span class="grow"></span> <span class="context">{when}</span></div>
                {move || is_outdated().then(|| view! { <p class="note">"The text has changed since this check."</p> })}
                {list}
            </section>
            <super::publish::MessageField store draft />
            <DraftChanges draft parent=Signal::derive(move || store.with_fleet(|f| f.completed_version).or(draft.parent.get().map(|p| p.0))) />
        </aside>
    }
}

/// Returns the CSS class, status mark and label for a finding's severity.
pub fn severity_style(finding: &Finding) -> (&'static str, StatusMark, &'static str) {
    match finding.severity.as_str() {
        "error" => ("error", StatusMark::Refused, "Error"),
        _ => ("warning", StatusMark::Unreachable, "Warning"),
    }
}

fn finding(
    store: AppStore,
    draft: EditorDraft,
    index: Option<usize>,
    kind: &FindingSummary,
) -> impl IntoView + use<> {
    let finding = &kind.first;
    let (line, column) = (finding.line as usize, finding.column as usize);
    let (_, mark, label) = severity_style(finding);
    let current_line = move |lines: &Vec<Option<usize>>| {
        index.and_then(|index| *lines.get(index)?).unwrap_or(line)
    };
    let target = finding.clone();
    let jump = move |_| {
        let shows_form = store
            .location
            .with_untracked(|it| it.page == PageRoute::EndpointForm);
        if !(shows_form && super::form::show_finding(store, &target)) {
            draft.show_in_editor(
                store,
                draft.finding_lines.with_untracked(current_line),
                column,
            );
        }
    };
    let line = move || draft.finding_lines.with(current_line);
    let occurrences = (kind.count > 1).then(|| format!(" First of {} places.", kind.count));
    view! {
        <li>
            <MarkIcon mark />
            <span><span class="reader">{label} ": "</span> {finding.message.clone()} {occurrences}</span>
            <button type="button" class="link mono" aria-label=move || format!("Go to {}:{column}, line and column", line()) on:click=jump>{move || format!("{}:{column}", line())}</button>
        </li>
    }
}

/// Shows the structural diff between the version `parent` and the draft, if the manager can compute it.
#[component]
pub fn DraftChanges(draft: EditorDraft, parent: Signal<Option<u64>>) -> impl IntoView {
    let diff = RwSignal::new(None::<ConfigurationDiff>);
    Effect::new(move |_| {
        let passed = draft.check_result.with(|c| {
            c.as_ref()
                .filter(|c| c.passes(&c.text))
                .map(|c| c.text.clone())
        });
        diff.set(None);
        if let (Some(text), Some(parent)) = (passed, parent.get()) {
            let path = draft.url("diff", &[("from", &parent.to_string())]);
            spawn_local(async move {
                if let Ok(response) = api::write(Method::POST, &path, Some(&text), &[]).await {
                    diff.set(api::parse(&response).ok());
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
                    <ChangeList changes=d.changes />
                </section>
            }
        })
    }
}
