use anyhow::Result;
use rand::rngs::StdRng;

use super::fault_injector::FaultInjector;
use crate::robustness::host::{FileCorruption, corrupt_random_file};

/// What came of a damaged file.
#[derive(Clone, Debug, serde::Serialize)]
pub struct CorruptionOutcome {
    pub machine: String,
    pub file: String,
    pub what: String,
    /// How it ended when it refused; absent when it ran on.
    pub refused: Option<String>,
    /// Whether its log names the file, or the directory that the file is in.
    pub named: bool,
}

impl FaultInjector {
    /// Stops a manager, damages one of its files and starts it again.
    ///
    /// # Errors
    /// The system refuses.
    pub async fn corrupt(&self, number: usize, rng: &mut StdRng) -> Result<Option<FileCorruption>> {
        let mut machines = self.machines.lock().await;
        let machine = &mut machines[number];
        machine.kill().await?;
        // A manager that has not come far enough to have files is only restarted.
        let Ok(corruption) = corrupt_random_file(&machine.data_dir(), rng) else {
            machine.start()?;
            return Ok(None);
        };
        (machine.is_corrupted, machine.restarted_after_corruption) = (true, false);
        machine.mark_log();
        machine.start()?;
        Ok(Some(corruption))
    }

    /// Looks what the manager made of it. One that refused gets the file back as it was, as from a good copy.
    ///
    /// # Errors
    /// The system refuses.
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

    /// What was damaged so far.
    pub async fn corruptions(&self) -> Vec<CorruptionOutcome> {
        self.corruptions.lock().await.clone()
    }
}
