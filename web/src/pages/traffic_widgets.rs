//! Table parts that the pages with traffic statistics share.

pub use super::nodes::row::latency;
use super::nodes::row::{no_data, with_unit};
use crate::pure::series::HIGHLIGHTED_ERROR_RATIO;
use crate::pure::{backend_names, event, format, route};
use crate::ui::mark::MarkIcon;
use krakend_api::BackendTotals;
use leptos::prelude::*;

/// Links a row's name to the traffic page, with `params` merged into `query` to filter by that row.
pub fn row_link(query: &[(String, String)], params: &[(&str, &str)], name: AnyView) -> AnyView {
    // The aggregated "(other)" row cannot be used as a filter.
    if params.iter().any(|(_, value)| value.starts_with("(other)")) {
        return name;
    }
    view! { <a class="row-link" href=route::with_params("/traffic", query, params)>{name}</a> }
        .into_any()
}

/// Renders a table of backends. Each row has the name, an optional heat strip, and the numeric columns given by `headers` and
/// `values`. The links preserve `query`.
pub fn backends_table(
    backends: &[BackendTotals],
    headers: &[&'static str],
    query: &[(String, String)],
    strip: &dyn Fn(&BackendTotals) -> Option<AnyView>,
    values: &dyn Fn(&BackendTotals) -> Vec<AnyView>,
) -> AnyView {
    if backends.is_empty() {
        return view! { <p class="calm">"No backend calls in this range."</p> }.into_any();
    }
    let names = backend_names::names(backends);
    let strips: Vec<Option<AnyView>> = backends.iter().map(strip).collect();
    let domain = || {
        let domain = names.domain.clone();
        domain.map(|it| view! { <span class="domain">{it}</span> })
    };
    let number = |value: AnyView| view! { <td class="number">{value}</td> };
    let rows = backends
        .iter()
        .zip(names.names)
        .zip(strips)
        .map(|((it, name), strip)| {
            let values = values(it).into_iter().map(number).collect_view();
            let backend_key = format!("{}{}", it.host, it.url_pattern);
            let params = [("backend", backend_key.as_str()), ("endpoint", ""), ("method", "")];
            let name = view! { <code class="cut" title=name.full><span>{name.prefix}</span><span>{name.suffix}</span>{domain()}</code> }.into_any();
            view! { <tr data-testid="backend"><td class="wide">{row_link(query, &params, name)} {strip}</td>{values}</tr> }
        })
        .collect_view();
    let headers = headers
        .iter()
        .map(|head| view! { <th class="number" scope="col">{*head}</th> })
        .collect_view();
    view! {
        {names.shared_host.map(|host| view! { <p class="shared-host">"All on " <code>{host}</code></p> })}
        <table class="table dense backends-table" class:long=names.long>
            <thead><tr><th scope="col">"Backend"</th>{headers}</tr></thead>
            <tbody>{rows}</tbody>
        </table>
    }
    .into_any()
}

/// Renders the percentage of failed calls, highlighted above [`HIGHLIGHTED_ERROR_RATIO`].
pub fn error_rate(errors: u64, calls: u64) -> AnyView {
    if calls == 0 {
        return no_data();
    }
    error_percent(errors as f64 / calls as f64)
}

/// Renders an error ratio as a percentage, highlighted above [`HIGHLIGHTED_ERROR_RATIO`].
pub fn error_percent(ratio: f64) -> AnyView {
    if ratio <= HIGHLIGHTED_ERROR_RATIO {
        return with_unit(format::percent(ratio), "%");
    }
    view! { <span class="beyond"><MarkIcon mark=event::StatusMark::Unreachable /> <strong>{format::percent(ratio)}</strong> " " <span class="unit">"%"</span></span> }.into_any()
}
