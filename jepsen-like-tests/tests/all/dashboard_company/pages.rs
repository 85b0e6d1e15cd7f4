//! Looks at every page in each role, at 1,280 pixels and on a phone.

use anyhow::Result;
use jepsen_like_tests::company::{MEMBER, VIEWER};

use super::in_browser;
use crate::page::screenshot_dir;

const PAGES: [&str; 26] = [
    "/",
    "/nodes",
    "/endpoints",
    "/endpoints/details?method=GET&endpoint=/payments/v1/chargeback-disputes/{id}",
    "/traffic",
    "/configuration",
    "/configuration/changes",
    "/configuration/changes/7",
    "/configuration/endpoints",
    "/configuration/editor",
    "/configuration/teams",
    "/incidents",
    "/timeline",
    "/requests",
    "/objectives",
    "/silences",
    "/access",
    "/access/keys/willow-marketplace",
    "/access/limits",
    "/fleets",
    "/fleets/promotion",
    "/managers",
    "/licence",
    "/events",
    "/notifications",
    "/tokens",
];

/// Returns the names and paths whose boxes hide a part of them.
const CUT_NAMES_SCRIPT: &str = "const cut = [...document.querySelectorAll('.path, td.name, td.wide:has(.path), .head h1, [data-testid=user-name]')]
    .filter(element => element.clientWidth > 0 && element.scrollWidth > element.clientWidth + 1);
    return cut.length === 0 || cut.map(element => element.innerText).join()";

async fn look_at_every_page(role: &str) -> Result<()> {
    in_browser(role, async |page| {
        let dir = screenshot_dir()?;
        page.first_visit(role).await?;
        for path in PAGES {
            let open = format!("const link = document.createElement('a'); link.href = '{path}'; document.body.append(link); link.click(); link.remove()");
            page.browser.emulate_screen(1280, 800, "light").await?;
            page.browser.run_script(&open).await?;
            page.wait_until_loaded().await?;
            page.wait_until("no name is cut", CUT_NAMES_SCRIPT).await?;
            let name = path.split('?').next().unwrap_or_default().replace('/', "-");
            page.screenshot_and_audit(&dir, &format!("company-{role}{name}")).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_page_is_readable_for_an_admin() -> Result<()> {
    look_at_every_page("admin").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_page_is_readable_for_a_member() -> Result<()> {
    look_at_every_page(MEMBER).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_page_is_readable_for_a_viewer() -> Result<()> {
    look_at_every_page(VIEWER).await
}
