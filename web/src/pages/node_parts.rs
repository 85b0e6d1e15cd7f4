//! What pages about traffic share.

pub use super::nodes::row::latency;
use super::nodes::row::{none, with_unit};
use crate::pure::series::OBJECTIVE;
use crate::pure::{backend, event, format, route};
use crate::ui::mark::MarkIcon;
use krakend_api::BackendTotals;
use leptos::prelude::*;

/// The name of a row, which opens the traffic of what it names: `parts` are put into a query of the traffic page.
pub fn row_link(query: &[(String, String)], parts: &[(&str, &str)], name: AnyView) -> AnyView {
    // Who is summed cannot be asked for.
    if parts.iter().any(|(_, value)| value.starts_with("(other)")) {
        return name;
    }
    view! { <a class="row-link" href=route::changed("/traffic", query, parts)>{name}</a> }
        .into_any()
}

/// A table of backends: their names, each with a strip beside or below it if it has one, then numbers. `heads` and `figures` are those of the
/// numbers, `query` is what the links keep.
pub fn backends_table(
    backends: &[BackendTotals],
    heads: &[&'static str],
    query: &[(String, String)],
    strip: &dyn Fn(&BackendTotals) -> Option<AnyView>,
    figures: &dyn Fn(&BackendTotals) -> Vec<AnyView>,
) -> AnyView {
    if backends.is_empty() {
        return view! { <p class="calm">"No backend calls in this range."</p> }.into_any();
    }
    let names = backend::names(backends);
    let strips: Vec<Option<AnyView>> = backends.iter().map(strip).collect();
    let domain = || {
        let domain = names.domain.clone();
        domain.map(|it| view! { <span class="domain">{it}</span> })
    };
    let number = |figure: AnyView| view! { <td class="number">{figure}</td> };
    let rows = backends
        .iter()
        .zip(names.names)
        .zip(strips)
        .map(|((it, name), strip)| {
            let figures = figures(it).into_iter().map(number).collect_view();
            let wanted = format!("{}{}", it.host, it.url_pattern);
            let parts = [("backend", wanted.as_str()), ("endpoint", ""), ("method", "")];
            let name = view! { <code class="cut" title=name.full><span>{name.start}</span><span>{name.end}</span>{domain()}</code> }.into_any();
            view! { <tr data-testid="backend"><td class="wide">{row_link(query, &parts, name)} {strip}</td>{figures}</tr> }
        })
        .collect_view();
    let heads = heads
        .iter()
        .map(|head| view! { <th class="number" scope="col">{*head}</th> })
        .collect_view();
    view! {
        {names.shared.map(|host| view! { <p class="shared-host">"All on " <code>{host}</code></p> })}
        <table class="table dense backends-table" class:long=names.long>
            <thead><tr><th scope="col">"Backend"</th>{heads}</tr></thead>
            <tbody>{rows}</tbody>
        </table>
    }
    .into_any()
}

/// Share of calls that failed, marked beyond the objective.
pub fn error_share(errors: u64, calls: u64) -> AnyView {
    if calls == 0 {
        return none();
    }
    failed_share(errors as f64 / calls as f64)
}

/// The same of a share that is known.
pub fn failed_share(share: f64) -> AnyView {
    if share <= OBJECTIVE {
        return with_unit(format::percent(share), "%");
    }
    view! { <span class="beyond"><MarkIcon mark=event::Mark::Unreachable /> <strong>{format::percent(share)}</strong> " " <span class="unit">"%"</span></span> }.into_any()
}
