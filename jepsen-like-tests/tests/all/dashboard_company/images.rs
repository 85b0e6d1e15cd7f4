//! Takes the handbook's screenshots. With `UPDATE_IMAGES=1` they replace those in the handbook.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;

use super::{CompanyPage, in_browser};
use crate::page::screenshot_dir;

/// The charts show ten minutes, which the handbook's images should fill.
const CHART_RANGE: Duration = Duration::from_secs(600);

fn is_update() -> bool {
    std::env::var_os("UPDATE_IMAGES").is_some()
}

impl CompanyPage<'_> {
    async fn save_image(&self, name: &str) -> Result<()> {
        let handbook = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy/handbook/images");
        let dir = if is_update() {
            handbook
        } else {
            screenshot_dir()?
        };
        self.wait_until_loaded().await?;
        self.screenshot(&dir.join(format!("{name}.png")), (1280, 800), "light")
            .await
    }

    async fn open_and_save(&self, name: &str, path: &str, selector: &str) -> Result<()> {
        let separator = if path.contains('?') { '&' } else { '?' };
        self.open(&format!("{path}{separator}fleet=production&range=10m"), "")
            .await?;
        self.wait_for_match(selector, ".").await?;
        self.save_image(name).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_handbook_images_can_be_taken() -> Result<()> {
    in_browser("images", async |page| {
        page.first_visit("admin").await?;
        if is_update() {
            tokio::time::sleep(CHART_RANGE).await;
        }
        let endpoint = "/endpoints/details?method=GET&endpoint=/orders/v1/checkouts";
        for (name, path, selector) in [
            ("dashboard", "/", "[data-testid=node]"),
            ("nodes", "/nodes", ".nodes-table .row-link"),
            ("endpoint", endpoint, "[data-testid=callers] td"),
            (
                "api-keys",
                "/access?order=requests",
                "[data-testid=key-row]",
            ),
            (
                "editor",
                "/configuration/endpoints?team=orders",
                "[data-testid=publish]",
            ),
        ] {
            page.open_and_save(name, path, selector).await?;
        }
        page.group
            .run(
                "admin",
                &["queue", "approve", "p2", "--fleet", "production"],
            )
            .await?;
        page.open_and_save("rollout", "/configuration", ".compared p")
            .await?;
        page.wait_for_output("queue show p2 --fleet production", "serves")
            .await?;
        if is_update() {
            // An outage just after a version is blamed on that version.
            tokio::time::sleep(CHART_RANGE).await;
        }

        page.group.set_outage(true);
        page.wait_for_output("incidents --fleet production", "responded with 503")
            .await?;
        page.open_and_save("objective", "/objectives", "[data-testid=objective-row]")
            .await?;
        page.open("/incidents?fleet=production", "Incidents")
            .await?;
        page.click_text("[data-testid=incidents]", "responded with 503")
            .await?;
        page.wait_for_text("details", "calls for").await?;
        page.save_image("incident").await
    })
    .await
}
