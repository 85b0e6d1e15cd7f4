//! The convention of the command line: the shown spellings, and the others that are accepted.

pub struct CommandAliases {
    pub shown: &'static [&'static str],
    pub aliases: &'static [&'static str],
}

/// The verbs of every resource. An alias that is another subcommand's name is skipped.
#[rustfmt::skip]
pub const VERBS: &[CommandAliases] = &[
    CommandAliases { shown: &["list"], aliases: &["ls"] },
    // `list` stands for `show` where there is only one item, as with the licence.
    CommandAliases { shown: &["show", "status"], aliases: &["show", "status", "get", "describe", "list"] },
    // `set` also creates, and prints the result, so `create` may stand for it. The reverse would
    // be wrong: a user who types `token set` means to change a token, and would get a second one.
    CommandAliases { shown: &["create", "add", "set", "install"], aliases: &["create", "add", "new"] },
    // `revoke` never stands for `remove`: `revocations revoke` would accept the tokens again, and
    // `nodes revoke` would not do what `nodes remove --revoke` does.
    CommandAliases { shown: &["remove", "revoke", "end"], aliases: &["remove", "delete", "rm"] },
];

/// The aliases that no rule gives, by the command's whole path.
#[rustfmt::skip]
pub const EXTRA_ALIASES: &[CommandAliases] = &[
    CommandAliases { shown: &["api-keys update"], aliases: &["set", "set-roles"] },
    CommandAliases { shown: &["config"], aliases: &["versions"] },
    CommandAliases { shown: &["fleets variables"], aliases: &["variable", "vars"] },
    CommandAliases { shown: &["incidents acknowledge"], aliases: &["ack"] },
    CommandAliases { shown: &["incidents unacknowledge"], aliases: &["unack"] },
    CommandAliases { shown: &["license"], aliases: &["licence", "licences"] },
    CommandAliases { shown: &["nodes log"], aliases: &["logs"] },
    CommandAliases { shown: &["notifications"], aliases: &["destinations", "destination"] },
    // Unlike any other `add`, this one also changes an existing item.
    CommandAliases { shown: &["notifications add"], aliases: &["set", "update"] },
    CommandAliases { shown: &["profiles use"], aliases: &["switch"] },
    CommandAliases { shown: &["queue"], aliases: &["changes", "change"] },
    CommandAliases { shown: &["queue show"], aliases: &["review"] },
    CommandAliases { shown: &["snapshot"], aliases: &["snapshots"] },
];

/// The commands that print rows without names, so that no single row can be shown. They take both
/// numbers, and ignore a `list` or `show`.
pub const REPORTS: &[&str] = &[
    "events", "failures", "limits", "log", "requests", "stats", "timeline",
];

/// The resources whose shown name, without a verb, prints an overview that scripts rely on. Their
/// other names list.
pub const OVERVIEWS: &[&str] = &["rollout"];

/// A guessed verb that is rejected, because the nearest command does more than the verb suggests.
pub struct RejectedVerb {
    pub resource: &'static str,
    /// It stands for its aliases too.
    pub verb: &'static str,
    pub advice: &'static str,
}

#[rustfmt::skip]
pub const REJECTED_VERBS: &[RejectedVerb] = &[
    RejectedVerb { resource: "config", verb: "create", advice: "`config publish FILE` makes a version and sends it to the nodes" },
    RejectedVerb { resource: "config", verb: "remove", advice: "versions are immutable, and `config rollback` makes the nodes serve an earlier one" },
    RejectedVerb { resource: "incidents", verb: "remove", advice: "an incident ends with its cause, and `incidents silence ID --for 2h` stops its notifications" },
    RejectedVerb { resource: "nodes", verb: "create", advice: "a node joins by itself, with a token from `token create-join`" },
    RejectedVerb { resource: "queue", verb: "create", advice: "`config publish FILE` submits a change" },
    RejectedVerb { resource: "queue", verb: "remove", advice: "`queue cancel ID` withdraws a change, also from a running rollout, and `queue reject ID` bars its content" },
    RejectedVerb { resource: "rollout", verb: "create", advice: "`config publish FILE` starts a rollout, and `rollout retry` repeats one" },
    RejectedVerb { resource: "rollout", verb: "remove", advice: "`rollout abort` rolls the nodes back, and `rollout pause` leaves them as they are" },
];

/// The verbs of `config` that people type without it.
pub const CONFIG_VERBS: &[&str] = &["check", "promote", "publish", "rollback"];

pub struct FilterFlag {
    pub shown: &'static str,
    pub aliases: &'static [&'static str],
    pub short: Option<char>,
}

/// The one flag of each filter. An alias that is another flag of the same command is skipped.
#[rustfmt::skip]
pub const FILTERS: &[FilterFlag] = &[
    FilterFlag { shown: "backend", aliases: &["host"], short: None },
    FilterFlag { shown: "limit", aliases: &["lines", "top"], short: Some('n') },
    FilterFlag { shown: "order", aliases: &["sort"], short: None },
    FilterFlag { shown: "search", aliases: &["query"], short: Some('q') },
    FilterFlag { shown: "since", aliases: &["from"], short: None },
    FilterFlag { shown: "until", aliases: &["to"], short: None },
];

/// A flag with one of these names takes both numbers, if it takes a list.
pub const LIST_FLAGS: &[&str] = &["fleet", "label", "role"];
