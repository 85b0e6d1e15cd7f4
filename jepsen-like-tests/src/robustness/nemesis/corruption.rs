//! The file corruption fault: corrupts a manager's file, records the manager's reaction, and restores the file.

use anyhow::Result;
use rand::rngs::StdRng;

use super::fault_injector::FaultInjector;
use crate::robustness::host::{FileCorruption, corrupt_random_file};

/// How a manager reacted to a corrupted file.
#[derive(Clone, Debug, serde::Serialize)]
pub struct CorruptionOutcome {
    pub machine: String,
    pub file: String,
    pub what: String,
    /// The exit status if the manager refused to start, or `None` if it kept running.
    pub refused: Option<String>,
    /// Whether the manager's log names the file or its directory.
    pub named: bool,
}

impl FaultInjector {
    /// Kills a manager, corrupts one of its files, and restarts it.
    ///
    /// # Errors
    /// The process cannot be killed or started.
    pub async fn corrupt(&self, number: usize, rng: &mut StdRng) -> Result<Option<FileCorruption>> {
        let mut machines = self.machines.lock().await;
        let machine = &mut machines[number];
        machine.kill().await?;
        // A manager that has not written any files yet is only restarted.
        let Ok(corruption) = corrupt_random_file(&machine.data_dir(), rng) else {
            machine.start()?;
            return Ok(None);
        };
        (machine.is_corrupted, machine.restarted_after_corruption) = (true, false);
        machine.mark_log();
        machine.start()?;
        Ok(Some(corruption))
    }

    /// Records the manager's reaction to the corruption. If it refused to start, restores the file as if from a backup, and
    /// restarts it.
    ///
    /// # Errors
    /// The file cannot be written, or the process cannot be started.
    pub async fn repair(&self, number: usize, corruption: Option<&FileCorruption>) -> Result<()> {
        let Some(corruption) = corruption else {
            return Ok(());
        };
        let mut machines = self.machines.lock().await;
        let machine = &mut machines[number];
        machine.is_corrupted = false;
        let refused = machine.take_exit_status();
        let log = machine.log_since_mark();
        let paths = corruption.file.ancestors().take(3);
        let named = paths
            .take_while(|path| *path != machine.data_dir())
            .any(|path| log.contains(&path.display().to_string()));
        if refused.is_some() {
            corruption.undo()?;
            machine.start()?;
        }
        self.corruptions.lock().await.push(CorruptionOutcome {
            machine: machine.name.clone(),
            file: corruption.file.display().to_string(),
            what: corruption.description.clone(),
            refused,
            named,
        });
        Ok(())
    }

    /// Returns the outcomes of all corruptions so far.
    pub async fn corruptions(&self) -> Vec<CorruptionOutcome> {
        self.corruptions.lock().await.clone()
    }
}
