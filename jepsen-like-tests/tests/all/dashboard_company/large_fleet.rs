//! Finds one of 10,000 endpoints by keyboard.

use anyhow::Result;
use serde_json::{Value, json};

use super::in_browser;

const ENTER: &str = "\u{e007}";
const ESCAPE: &str = "\u{e00c}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_endpoints_are_sorted_paged_and_searched() -> Result<()> {
    in_browser("large-fleet", async |page| {
        let endpoints = (0..10_000).map(|number| {
            let backend = json!({"host": [format!("http://127.0.0.1:{}", 9001 + number % 9)], "url_pattern": "/"});
            json!({"endpoint": format!("/service-{:03}/resource-{number:04}", number / 50), "backend": [backend]})
        });
        let document = json!({"version": 3, "endpoints": Value::from_iter(endpoints)});
        std::fs::write(page.group.cluster.options.dir.join("large.json"), document.to_string())?;
        page.group.run("admin", &["config", "publish", "large.json", "--fleet", "default"]).await?;
        page.first_visit("admin").await?;
        page.open("/endpoints?fleet=default", "Endpoints").await?;
        page.wait_for_text("catalog-footer", "1 to 100 of 10,000").await?;
        page.click("next-page").await?;
        page.wait_for_match("[data-testid=catalog] td.name", "^GET /service-002/resource-0100").await?;
        page.click("order-path").await?;
        page.wait_for_match("[data-testid=catalog] td.name", "^GET /service-199/resource-9999").await?;

        page.browser.press_keys("/resource-7777").await?;
        page.wait_for_text("catalog-footer", "1 to 1 of 1").await?;
        page.browser.press_keys(&format!("{ESCAPE}j{ENTER}")).await?;
        page.wait_for_text("page-title", "GET /service-155/resource-7777").await?;
        page.wait_for_text("endpoint-changes", "v1 added it").await?;
        page.click_text("[data-testid=endpoint-backends]", "GET").await?;
        page.wait_for_text("catalog-footer", "of 1,111").await
    })
    .await
}
