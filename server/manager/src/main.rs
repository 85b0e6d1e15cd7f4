//! `krakend-cluster-manager`: runs a manager, or acts as the operator's CLI when given a subcommand.

use std::process::ExitCode;

use krakend_cluster_manager::{app, cli, exit, log, settings};
use krakend_log::{console, print_stderr};

/// A manager allocates and frees many small values on several threads. With the system allocator, that takes a third of its time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Exit code for invalid settings (sysexits' EX_CONFIG).
const EXIT_SETTINGS: u8 = 78;
/// Exit code for damaged files that only an operator can restore (sysexits' EX_IOERR).
const EXIT_DAMAGED: u8 = 74;

/// Restarts by `exec` with the same arguments and settings, so no supervisor is needed and an existing one notices nothing.
/// Returns only on failure, for example if the binary was removed.
fn restart_process() -> ExitCode {
    use std::os::unix::process::CommandExt as _;
    let mut arguments = std::env::args_os();
    let name = arguments.next();
    let error = match std::env::current_exe() {
        Ok(binary) => {
            let mut command = std::process::Command::new(binary);
            if let Some(name) = name {
                command.arg0(name);
            }
            command.args(arguments).exec()
        }
        Err(error) => error,
    };
    tracing::error!("automatic restart failed, so start the manager by hand: {error}");
    ExitCode::FAILURE
}

/// Prints each reason on its own line and returns the exit code for invalid settings.
fn reject_settings(reasons: &str) -> ExitCode {
    for reason in reasons.lines() {
        print_stderr!("krakend-cluster-manager: {reason}");
    }
    ExitCode::from(EXIT_SETTINGS)
}

fn check_settings(settings: &settings::ManagerConfig) -> ExitCode {
    for warning in &settings.warnings {
        print_stderr!("krakend-cluster-manager: warning: {warning}");
    }
    match app::check_files(settings).join("\n") {
        errors if errors.is_empty() => match console::print_line("the settings are valid") {
            Ok(_) => ExitCode::SUCCESS,
            Err(error) => {
                print_stderr!("krakend-cluster-manager: {error}");
                ExitCode::FAILURE
            }
        },
        errors => reject_settings(&errors),
    }
}

fn main() -> ExitCode {
    krakend_allocator::prepare_process();
    let arguments = cli::CliArguments::from_command_line();
    if let Some(command) = arguments.command {
        return cli::run(command, &arguments.client);
    }
    let flags = *arguments.settings_flags;
    let variables = krakend_settings::variables();
    let settings = settings::ManagerConfig::load(flags, variables, arguments.settings.as_deref());
    let settings = match settings {
        Ok(settings) => settings,
        Err(error) => return reject_settings(&error.to_string()),
    };
    if arguments.check_settings {
        return check_settings(&settings);
    }
    log::init(settings.log_format, &settings.log_level);
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            print_stderr!("krakend-cluster-manager: the runtime cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };
    let result = runtime.block_on(app::run(settings));
    // Do not wait for tasks that are still blocked on disk I/O.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<exit::RestartRequiredError>() => restart_process(),
        Err(error) => {
            tracing::error!("{}", krakend_cli::format_error_chain(&error));
            if error.is::<exit::StartupSettingsError>() {
                ExitCode::from(EXIT_SETTINGS)
            } else if error.is::<exit::DamagedFilesError>() {
                ExitCode::from(EXIT_DAMAGED)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}
