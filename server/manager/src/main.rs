//! `krakend-cluster-manager`: without a command one manager of the group, with one the operator's command line.

use std::process::ExitCode;

use krakend_cluster_manager::{app, cli, exit, log, settings};
use krakend_log::{console, print_stderr};

/// A manager makes and drops many small values on several threads; the system's allocator takes a third of its time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Exit code for settings that cannot hold (sysexits' EX_CONFIG).
const EXIT_SETTINGS: u8 = 78;
/// Exit code for damaged files that only an operator can give back (sysexits' EX_IOERR).
const EXIT_DAMAGED: u8 = 74;

/// Has the kernel clear memory by the page. The allocator asks for pages of 2 MiB where the kernel offers them, and what is
/// allocated and given back all the time then costs a third of Raft's thread, and a good part of what this program
/// occupies is not in use.
fn disable_huge_pages() {
    // A kernel that has no such pages does not know the question either.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// In this process's place, with the same arguments and settings: whoever supervises it notices nothing, and none is
/// needed. Returns where the program is not there any more.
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

/// Each reason on a line of its own.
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
    disable_huge_pages();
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
    // What still waits for a disk is left behind.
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
