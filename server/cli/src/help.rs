//! Groups the commands in `--help`, and gives the common ones examples.

use std::fmt::Write as _;

use clap::{Arg, Command};

/// The end of both programs' long help.
pub const CLIENT_NOTES: &str = "Each resource takes `list` and `show`, and lists without a verb. Its singular and plural both work, as do `ls`, `get`, `create`, `add`, `delete` and `rm` where they are unambiguous.

Commands find their manager by --server or --profile, then KRAKEND_CM_SERVER, then the current profile of ~/.config/krakend-cm/config.yml (`current: NAME`, and below `profiles:` for each name `servers`, `token_file`, `ca_file` and `fleet`; `profiles` edits it), and try the next when one does not answer. The token comes from --token-file or --profile, then KRAKEND_CM_TOKEN or KRAKEND_CM_TOKEN_FILE, then the current profile. Each manager serves the handbook at /docs.

Exit codes: 0 success (`status`: healthy); 1 error, or no manager reached; 2 usage error (`status`: degraded); while waiting for a rollout: 3 it failed or a gateway refuses the version, 4 timed out, 5 a newer one replaced it.";

pub struct CommandGroup {
    pub title: &'static str,
    /// A program shows those that it has.
    pub commands: &'static [&'static str],
}

#[rustfmt::skip]
pub const GROUPS: [CommandGroup; 9] = [
    CommandGroup { title: "Everyday", commands: &["status", "config", "endpoints", "rollout", "nodes", "fleets"] },
    CommandGroup { title: "Teams", commands: &["teams", "queue", "openapi"] },
    CommandGroup { title: "Incidents", commands: &["incidents", "objectives", "silences", "notifications"] },
    CommandGroup { title: "Traffic and history", commands: &["stats", "failures", "requests", "timeline", "events"] },
    CommandGroup { title: "Clients", commands: &["api-keys", "revocations", "limits"] },
    CommandGroup { title: "Operators", commands: &["login", "logout", "whoami", "profiles", "token", "audit"] },
    CommandGroup { title: "Installation", commands: &["dump", "diff", "apply", "license", "snapshot", "recover"] },
    CommandGroup { title: "Managers", commands: &["managers", "feature-level", "budget", "clock", "secret", "keyring"] },
    CommandGroup { title: "Tools", commands: &["log", "log-level", "debug", "https-ca", "kubernetes-secret", "completion", "man"] },
];

pub struct Example {
    /// The subcommand whose help shows it.
    pub command: &'static str,
    pub arguments: &'static str,
    pub purpose: &'static str,
}

const fn example(command: &'static str, arguments: &'static str, purpose: &'static str) -> Example {
    Example {
        command,
        arguments,
        purpose,
    }
}

/// The examples of one command are adjacent.
#[rustfmt::skip]
pub const EXAMPLES: &[Example] = &[
    example("status", "--watch", "Keep the health on the screen"),
    example("config check", "krakend.json", "Check a configuration without publishing it"),
    example("config publish", "krakend.json -m 'Add /orders' --wait", "Publish a file, and wait until the nodes serve it"),
    example("config publish", "gateway --fleet shop --if-changed --wait", "Publish a directory from a pipeline"),
    example("config publish", "gateway --team orders --wait", "Replace one team's endpoints"),
    example("config try", "gateway 'GET /orders/7'", "Send a request through a draft"),
    example("teams set", "orders --prefix /orders --host orders:8080 --require auth/validator", "Give a team its paths and its backend"),
    example("openapi import", "openapi.yml --prefix /orders --security bearer=jwt.json --file krakend.json", "Write a team's endpoints"),
    example("config rollback", "7 --wait", "Serve version 7 again"),
    example("config rollback", "--platform --wait", "Undo the platform's last change, and keep the teams' endpoints"),
    example("config diff", "7 8", "Show what version 8 changed"),
    example("queue", "show p4", "Review a change"),
    example("endpoints", "list --unused 30d", "Find the endpoints that nobody has called for a month"),
    example("endpoints", "show GET /orders/{id}", "Show who owns, calls and changed an endpoint"),
    example("rollout", "watch", "Follow the current rollout to its end"),
    example("rollout", "approve --fleet shop", "Let a rollout continue after its canary"),
    example("nodes", "--fleet shop", "List one fleet's nodes"),
    example("nodes", "drain gateway-1", "Take a node out of the balancer"),
    example("fleets policy", "recommended", "Roll versions out from a canary, and roll bad ones back"),
    example("fleets policy", "--canary 1 --verify 10m --approval", "Verify one node for ten minutes, then wait for approval"),
    example("incidents", "show 12", "Show an incident with its cause, runbook and remedies"),
    example("objectives set", "checkout --endpoint 'POST /checkout' --target 99.9 --slower-than 500ms", "Page when checkout fails or is slow too often"),
    example("silences add", "--label host=orders:8000 --for 2h", "Silence one backend's maintenance"),
    example("notifications add", "team --format slack --url-file url.txt", "Send incidents to Slack"),
    example("requests", "--failed", "Show recent failed requests"),
    example("api-keys create", "acme", "Create a key for a client"),
    example("profiles create", "staging --server https://staging.example.org:9897 --fleet shop", "Name another group of managers"),
    example("profiles use", "staging", "Send the next commands there"),
    example("token create", "ci --grant publish --fleets shop --ttl 90d", "Create a pipeline's token for one fleet"),
    example("token create-join", "> join-token", "Create a token for a new node"),
    example("apply", "installation.yml", "Apply a file that `dump` has printed"),
    example("apply", "installation/ --prune", "Apply all files of a directory, and delete what none of them has"),
    example("snapshot save", "cluster.backup", "Download and verify a backup"),
    example("completion", "bash > /etc/bash_completion.d/krakend-cm", "Install the completions for bash"),
];

/// Appends the examples to the help of their commands.
pub fn with_examples(mut program: Command) -> Command {
    let name = program.get_name().to_owned();
    for examples in EXAMPLES.chunk_by(|first, second| first.command == second.command) {
        let mut text = String::from("Examples:");
        for Example {
            command,
            arguments,
            purpose,
        } in examples
        {
            let _ = write!(text, "\n  # {purpose}\n  {name} {command} {arguments}");
        }
        let mut path = examples[0].command.split(' ');
        let found = path.try_fold(&mut program, |parent, name| {
            parent.find_subcommand_mut(name)
        });
        if let Some(command) = found {
            *command = std::mem::take(command).after_help(text);
        }
    }
    program
}

/// Replaces clap's list of commands, which cannot have headings.
pub fn with_grouped_commands(program: Command) -> Command {
    let styles = program.get_styles();
    let heading = styles.get_header();
    let literal = styles.get_literal();
    let names = program.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or(0);
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for group in &GROUPS {
        let _ = writeln!(template, "{heading}{}:{heading:#}", group.title);
        let commands = group
            .commands
            .iter()
            .filter_map(|name| program.find_subcommand(name));
        for command in commands.filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
        template.push('\n');
    }
    template.push_str("{all-args}{after-help}");
    let usage = format!("{} [OPTIONS] [COMMAND]", program.get_name());
    program
        .mut_subcommands(|command| command.hide(true))
        .override_usage(usage)
        .help_template(template)
}

/// The most flags of its own that a command's `-h` shows. `--help` has all.
const MAX_SHORT_HELP_FLAGS: usize = 10;

/// The flags that people use most, in that order.
const USUAL_FLAGS: &str = "fleet message team wait from to if-changed expect yes dry-run platform \
    change url url-file format severity label webhook prometheus query min max authorization-file \
    endpoint since until failed slow status node backend action actor search limit follow watch \
    canary verify now reason batches approval on-failure served-in served-for error-margin timeout \
    accept replace subscriber level max-nodes days feature secret-file key-file";

/// Limits each subcommand's `-h` to its usual flags.
pub fn with_short_help(parent: Command) -> Command {
    parent.mut_subcommands(|command| {
        let shown = command.get_arguments().filter(|flag| !flag.is_hide_set());
        let flags = Vec::from_iter(shown.filter_map(Arg::get_long));
        if flags.len() <= MAX_SHORT_HELP_FLAGS {
            return with_short_help(command);
        }
        let usual = USUAL_FLAGS.split(' ').filter(|name| flags.contains(name));
        let usual = Vec::from_iter(usual.take(MAX_SHORT_HELP_FLAGS));
        with_short_help(command.mut_args(|flag| {
            let is_rare = flag.get_long().is_some_and(|name| !usual.contains(&name));
            flag.hide_short_help(is_rare)
        }))
    })
}
