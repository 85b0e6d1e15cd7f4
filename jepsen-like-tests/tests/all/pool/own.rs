//! Nodes that differ from each other.

use anyhow::Result;

use super::Pool;
use crate::group::Group;

impl Pool {
    /// `settings` gives each node its lines of `service.yml`, the one on its gateway among them.
    pub async fn start_each(
        group: &Group,
        count: usize,
        settings: impl Fn(usize) -> String,
    ) -> Result<Self> {
        let mut pool = Self::lay_out(group, count, None, "").await?;
        for at in 0..count {
            let file = pool.nodes[at].dir.join("service.yml");
            std::fs::write(&file, std::fs::read_to_string(&file)? + &settings(at))?;
            pool.join(at).await?;
        }
        Ok(pool)
    }
}
