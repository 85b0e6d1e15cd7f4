//! Browser checks of the dashboard's traffic charts and tables.

use std::path::Path;

use anyhow::Result;

use crate::page::DashboardPage;

/// Moves the pointer along a heat strip. Returns true if every strip shows the cross-hair and nothing else in the rows was
/// mutated.
const CROSS_HAIR_SCRIPT: &str = "const rows = document.querySelector('[data-testid=\"endpoint\"]').closest('tbody'); let others = 0;
    const touched = r => [...r.addedNodes, ...r.removedNodes, ...(r.type === 'childList' ? [] : [r.target])];
    const watch = new MutationObserver(all => all.flatMap(touched).forEach(n => { if (n.nodeType === 1 && !n.classList.contains('cross')) others++ }));
    watch.observe(rows, {subtree: true, childList: true, attributes: true});
    const strip = rows.querySelector('.heat'), box = strip.getBoundingClientRect();
    for (const x of [40, 90, 140]) {
        strip.dispatchEvent(new PointerEvent('pointermove', {bubbles: true, clientX: box.left + x, clientY: box.top + 5}));
        await new Promise(done => requestAnimationFrame(done));
    }
    watch.disconnect();
    return others === 0 && rows.querySelectorAll('.cross').length === rows.querySelectorAll('.heat').length";

/// The traffic page's charts have lines, and its tables have data.
pub async fn traffic_is_displayed(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/traffic", "Traffic").await?;
    page.wait_until(
        "the charts have lines",
        "return [...document.querySelectorAll('.chart path.line.s-all, .chart path.line.q-99')].filter(p => (p.getAttribute('d') || '').length > 20).length >= 1",
    )
    .await?;
    page.wait_until(
        "every endpoint has its row and its heat",
        "return document.querySelectorAll('[data-testid=\"endpoint\"] .heat rect').length > 0 && document.querySelectorAll('[data-testid=\"endpoint\"]').length >= 5",
    )
    .await?;
    page.wait_until(
        "ten minutes have cells of ten seconds",
        "const cells = [...document.querySelectorAll('[data-testid=\"endpoint\"] .heat rect')]; return document.querySelector('.ranges [aria-pressed=true]').innerText === '10 min' && cells.length > 0 && cells.every(c => c.width.baseVal.value < 5)",
    )
    .await?;
    page.wait_until(
        "errors of both kinds are listed",
        "const all = [...document.querySelectorAll('.top-errors strong')].map(e => e.innerText[0]); return all.includes('4') && all.includes('5')",
    )
    .await?;
    // A live update may mutate the rows meanwhile, in which case the check is retried.
    page.wait_until(
        "the cross-hair draws no row anew",
        &format!("return (async () => {{ {CROSS_HAIR_SCRIPT} }})()"),
    )
    .await
}

/// Clicking a row filters the traffic to its endpoint or backend. Backend calls have their own charts and heat strips.
pub async fn rows_open_their_traffic(page: &DashboardPage<'_>) -> Result<()> {
    let rows =
        |testid: &str| format!("[...document.querySelectorAll('[data-testid=\"{testid}\"]')]");
    page.open("/traffic", "Traffic").await?;
    let heat = format!(
        "const all = {}; return all.length >= 4 && all.every(r => r.querySelector('.heat rect'))",
        rows("backend")
    );
    page.wait_until("every backend has its heat", &heat).await?;
    let open = format!(
        "{}.find(r => r.dataset.endpoint === '/users/{{id}}').querySelector('a').click()",
        rows("endpoint")
    );
    page.browser.run_script(&open).await?;
    let is_filtered = format!(
        "const all = {}; return /endpoint=.*&method=GET/.test(location.search) && all.length === 1 && all[0].dataset.endpoint === '/users/{{id}}'",
        rows("endpoint")
    );
    page.wait_until("the endpoint stands alone", &is_filtered)
        .await?;
    page.click("unfilter").await?;
    let is_unfiltered = format!(
        "return !/endpoint=|method=/.test(location.search) && {}.length >= 5",
        rows("endpoint")
    );
    page.wait_until("all are there again", &is_unfiltered)
        .await?;
    let open = format!("{}[0].querySelector('a').click()", rows("backend"));
    page.browser.run_script(&open).await?;
    page.wait_until(
        "its calls have a line",
        "const cell = document.querySelector('[aria-labelledby=\"requests-title\"]'); return /backend=/.test(location.search) && /^Calls per second/.test(cell.innerText) && /[1-9].* in this range/.test(cell.innerText) && cell.querySelector('path.line.s-all')?.getAttribute('d').length > 20",
    )
    .await
}

/// A chart can be viewed as a table, and a custom time range can be entered and is stored in the URL.
pub async fn charts_have_tables_and_custom_ranges(
    page: &DashboardPage<'_>,
    dir: &Path,
) -> Result<()> {
    page.open("/traffic", "Traffic").await?;
    page.wait_until_loaded().await?;
    page.click("chart-table").await?;
    page.wait_until(
        "the table has the head and a row with figures",
        "const t = document.querySelector('.chart-table'); return !!t && [...t.querySelectorAll('thead th')].map(h => h.innerText).join() === 'Time,all,4xx,5xx' && [...t.querySelectorAll('tbody td')].some(c => Number(c.innerText) > 0)",
    )
    .await?;
    page.screenshot(&dir.join("traffic-table-light.png"), (1440, 900), "light")
        .await?;
    page.click("chart-table").await?;
    page.click("between").await?;
    page.wait_until(
        "the fields are there",
        "return !!document.querySelector('[data-testid=\"from\"]')",
    )
    .await?;
    page.paste("from", "2026-01-02T10:00").await?;
    page.paste("to", "2026-01-02T09:00").await?;
    page.click("apply-range").await?;
    page.wait_until(
        "the wrong order is told",
        "return /at least 1 minute/.test(document.querySelector('dialog[open] [role=alert]')?.innerText ?? '')",
    )
    .await?;
    let fill = "const two = n => String(n).padStart(2, '0'); const f = d => `${d.getFullYear()}-${two(d.getMonth() + 1)}-${two(d.getDate())}T${two(d.getHours())}:${two(d.getMinutes())}`; const set = (id, v) => { const e = document.querySelector(`[data-testid=\"${id}\"]`); e.value = v; e.dispatchEvent(new Event('input', {bubbles: true})); }; const now = Date.now(); set('from', f(new Date(now - 600000))); set('to', f(new Date(now + 60000))); return true";
    page.browser.run_script(fill).await?;
    page.screenshot(&dir.join("traffic-between-light.png"), (1440, 900), "light")
        .await?;
    page.click("apply-range").await?;
    page.wait_until(
        "the address names it, and the endpoints of that time are there",
        "return /from=.*&to=/.test(location.search) && document.querySelectorAll('[data-testid=\"endpoint\"]').length >= 5",
    )
    .await?;
    page.browser
        .run_script("document.querySelector('.ranges button').click()")
        .await?;
    page.wait_until(
        "a range takes it away",
        "return !/from=|to=/.test(location.search)",
    )
    .await
}

/// Truncated backend names keep their ending fully visible and remain distinct, also at phone size.
pub async fn truncated_backend_names_differ(
    page: &DashboardPage<'_>,
    path: &str,
    title: &str,
) -> Result<()> {
    for (width, height) in [(1440, 900), (390, 844)] {
        page.browser.emulate_screen(width, height, "light").await?;
        page.open(path, title).await?;
        page.wait_until(
            &format!("the names of backends differ at {width}"),
            "const rows = [...document.querySelectorAll('[data-testid=\"backend\"] .cut')]; const seen = rows.map(r => { const [a, b] = r.children; const cut = a.scrollWidth > a.clientWidth + 1; return b.scrollWidth <= b.clientWidth + 1 && b.clientWidth > 0 ? (cut ? '' : a.innerText) + b.innerText : '' }); return rows.length >= 3 && seen.every(s => s.length >= 4) && new Set(seen).size === rows.length",
        )
        .await?;
    }
    page.browser.emulate_screen(1440, 900, "light").await
}

/// The request chart can be switched to bytes, with byte units.
pub async fn bytes_are_displayed(page: &DashboardPage<'_>, dir: &Path) -> Result<()> {
    page.open("/traffic", "Traffic").await?;
    page.wait_until_loaded().await?;
    page.browser
        .run_script("[...document.querySelectorAll('.with-readout .segments button')].find(b => b.innerText === 'Bytes').click()")
        .await?;
    page.wait_until(
        "bytes have a line, a sum and an axis",
        "const cell = document.querySelector('[aria-labelledby=\"requests-title\"]'); return cell.querySelector('path.line.s-sent')?.getAttribute('d').length > 20 && /[1-9].*(bytes|[KM]iB) in this range/.test(cell.innerText) && cell.querySelectorAll('.axis-y').length >= 3",
    )
    .await?;
    page.screenshot(&dir.join("traffic-bytes-light.png"), (1440, 900), "light")
        .await
}

/// A test group has no data for yesterday, so this script redirects the query for yesterday to the last few minutes.
const FAKE_YESTERDAY_SCRIPT: &str = "const real = window.fetch; window.fetch = (path, init) => {
        const url = new URL(path.url ?? path, location.href); const from = url.searchParams.get('from');
        if (url.pathname !== '/v1/statistics' || !from) return real(path, init);
        if (Math.abs(Date.now() - 864e5 - Date.parse(from)) > 9e4) throw new Error('not yesterday: ' + from);
        for (const [key, ago] of [['from', 18e4], ['to', 6e4]]) url.searchParams.set(key, new Date(Date.now() - ago).toISOString());
        return real(path.url ? new Request(url.href, path) : url.href, init);
    }";

/// The change since yesterday appears next to the request rate, once there is data to compare with.
pub async fn the_rate_is_compared_with_yesterday(page: &DashboardPage<'_>) -> Result<()> {
    let beside = "const text = document.querySelector('[aria-labelledby=\"requests-title\"] .beside').innerText;";
    page.open("/", "Overview").await?;
    page.wait_until_loaded().await?;
    page.wait_until(
        "a group without a yesterday tells its requests",
        &format!("{beside} return /in this range/.test(text)"),
    )
    .await?;
    let key = page.browser.add_init_script(FAKE_YESTERDAY_SCRIPT).await?;
    page.open("/", "Overview").await?;
    page.wait_until(
        "the change is told, with its time",
        &format!("{beside} return /^[+\u{2212}][0-9.,]+ % vs yesterday, [0-9]{{2}}:[0-9]{{2}}$/.test(text)"),
    )
    .await?;
    page.browser.remove_init_script(key).await
}

/// For nodes that have run for a few minutes, the sparkline fills the ten-minute range but only the end of the one-hour range.
pub async fn sparklines_follow_the_range(page: &DashboardPage<'_>) -> Result<()> {
    page.open("/nodes", "Nodes").await?;
    for (range, start_condition) in [("1 h", "x > 40"), ("10 min", "x < 20")] {
        let choose = format!(
            "[...document.querySelectorAll('.ranges button')].find(b => b.innerText === '{range}').click()"
        );
        page.browser.run_script(&choose).await?;
        page.wait_until(
            &format!("the lines are those of {range}"),
            &format!("const lines = [...document.querySelectorAll('.spark-cell path')].map(p => parseFloat(p.getAttribute('d').slice(1))); return lines.length > 0 && lines.every(x => {start_condition})"),
        )
        .await?;
    }
    Ok(())
}
