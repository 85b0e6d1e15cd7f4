//! Identifies the local user who runs a command, for the audit trail.

/// Returns the OS user name, or the uid if it is not in `/etc/passwd`. Under `sudo`, the invoking user is included.
pub fn name() -> String {
    let id = rustix::process::getuid().as_raw();
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let user = lookup_name(id, &users);
    match std::env::var("SUDO_USER") {
        Ok(caller) if !caller.is_empty() && caller != user => format!("{caller} as {user}"),
        _ => user,
    }
}

fn lookup_name(id: u32, users: &str) -> String {
    let found = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let (name, number) = (fields.next()?, fields.nth(1)?);
        (number.parse() == Ok(id)).then(|| name.to_owned())
    });
    found.unwrap_or_else(|| format!("user {id}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_has_the_name_that_the_machine_knows_or_a_number() {
        let users = "root:x:0:0:root:/root:/bin/sh\n\n+\nann:x:1000:7:Ann:/home/ann:/bin/sh\n";
        assert_eq!(lookup_name(0, users), "root");
        assert_eq!(lookup_name(1000, users), "ann");
        assert_eq!(lookup_name(7, users), "user 7");
    }
}
