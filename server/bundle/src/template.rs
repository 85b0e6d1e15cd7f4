//! KrakenD's flexible configuration, rendered by KrakenD itself.
//!
//! A template's `env "NAME"` means the environment of the gateway's machine. So where a variable is only printed, it is rendered as a
//! reference, which each node fills in. Where the template computes with it, it must be known when it is rendered.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Kind, Reference, inside};

const WITHIN: Duration = Duration::from_secs(20);
/// Begins a reference while the template is rendered, so that it is told from a `${` of the template's own.
const MARK: &str = "$@{";

/// All that KrakenD needs. Paths are relative to one directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Template {
    pub main: String,
    pub settings: Option<String>,
    pub partials: Option<String>,
    pub templates: Option<String>,
    pub files: BTreeMap<String, String>,
    pub environment: BTreeMap<String, String>,
}

/// How a template uses a variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Use {
    /// It is printed, with this default everywhere.
    Printed(Option<String>),
    Computed,
}

/// How a template uses the environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Uses {
    pub named: BTreeMap<String, Use>,
    /// It also reads variables whose names it works out.
    pub others: bool,
}

/// Why nothing was rendered.
#[derive(Debug)]
pub enum RenderError {
    /// KrakenD could not be run.
    NotRun(String),
    /// In KrakenD's words.
    Refused(String),
}

impl Template {
    /// Partials are included as they are, and settings are data: neither runs anything.
    pub fn uses(&self) -> Uses {
        let templates = self.templates.as_ref().map(|dir| format!("{dir}/"));
        let runs = |name: &String| {
            *name == self.main || templates.as_ref().is_some_and(|dir| name.starts_with(dir))
        };
        let mut uses = Uses::default();
        for (_, text) in self.files.iter().filter(|(name, _)| runs(name)) {
            let actions = text
                .split("{{")
                .skip(1)
                .filter_map(|it| Some(it.split_once("}}")?.0));
            for action in actions
                .map(|it| it.trim_matches('-').trim())
                .filter(|it| !it.starts_with("/*"))
            {
                uses.add(&words(action));
            }
        }
        uses
    }

    /// Leaves a variable to the nodes.
    pub fn defer(&mut self, name: &str, kind: Kind, default: Option<&str>) {
        let reference = Reference {
            kind,
            name,
            default,
        }
        .to_string();
        self.environment
            .insert(name.into(), reference.replacen("${", MARK, 1));
    }

    /// What `krakend` makes of it, in a directory of its own and with no other environment than the template's.
    ///
    /// # Errors
    /// See [`RenderError`].
    pub async fn render(&self, krakend: &Path) -> Result<String, RenderError> {
        let not_run = |error: std::io::Error| {
            RenderError::NotRun(format!("cannot run {}: {error}", krakend.display()))
        };
        let within = |path: &String| {
            inside(path).ok_or_else(|| {
                RenderError::Refused(format!("{path:?} leads out of the template's directory"))
            })
        };
        let home = tempfile::tempdir().map_err(not_run)?;
        let (dir, out) = (home.path().join("bundle"), home.path().join("out.json"));
        for (name, text) in &self.files {
            let path = dir.join(within(name)?);
            let written = std::fs::create_dir_all(path.parent().unwrap_or(&dir))
                .and_then(|()| std::fs::write(&path, text));
            written
                .map_err(|error| RenderError::Refused(format!("cannot write {name}: {error}")))?;
        }
        // It runs in another directory.
        let program = if krakend.components().count() > 1 {
            std::path::absolute(krakend).map_err(not_run)?
        } else {
            krakend.into()
        };
        let mut command = tokio::process::Command::new(program);
        // The loader's variables are not for a template to set.
        let is_plain = |name: &str| !name.starts_with("LD_") && !name.contains(['=', '\0']);
        command
            .env_clear()
            .envs(self.environment.iter().filter(|it| is_plain(it.0)));
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command
            .env("FC_ENABLE", "1")
            .env("FC_OUT", &out)
            .env("TMPDIR", home.path())
            .env("USAGE_DISABLE", "1");
        for (variable, path) in [
            ("FC_SETTINGS", &self.settings),
            ("FC_PARTIALS", &self.partials),
            ("FC_TEMPLATES", &self.templates),
        ] {
            match path {
                Some(path) => command.env(variable, within(path)?),
                None => command.env_remove(variable),
            };
        }
        command
            .args(["check", "-c", &format!("./{}", within(&self.main)?)])
            .current_dir(&dir);
        let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let late = |_| {
            RenderError::Refused(format!(
                "KrakenD did not render it within {} s",
                WITHIN.as_secs()
            ))
        };
        let output = tokio::time::timeout(WITHIN, running)
            .await
            .map_err(late)?
            .map_err(not_run)?;
        // Its check may well fail where a reference stands for a number.
        std::fs::read_to_string(out).map_err(|_| {
            let said = [output.stdout, output.stderr].concat();
            RenderError::Refused(String::from_utf8_lossy(&said).trim().to_owned())
        })
    }
}

/// A rendered template with its references spelled out. One that stands outside of quotes is a JSON value. `keeps_own`: a `${` that
/// the template wrote is a reference, too. The second is whether there are references.
pub fn finish(rendered: &str, keeps_own: bool) -> (String, bool) {
    if !rendered.contains(MARK) {
        return (rendered.into(), keeps_own);
    }
    let escaped = if keeps_own {
        rendered.into()
    } else {
        rendered.replace("${", "$${")
    };
    let (mut out, mut rest) = (String::new(), escaped.as_str());
    let (mut is_quoted, mut is_escaped) = (false, false);
    while let Some((before, after)) = rest.split_once(MARK) {
        for sign in before.chars() {
            is_quoted ^= sign == '"' && !is_escaped;
            is_escaped = sign == '\\' && !is_escaped;
        }
        let (inner, after) = after.split_once('}').unwrap_or((after, ""));
        out += before;
        out += &match (is_quoted, inner.starts_with("secret:")) {
            (true, _) => format!("${{{inner}}}"),
            (false, true) => format!("\"${{{inner}}}\""),
            (false, false) => format!("\"${{json:{inner}}}\""),
        };
        rest = after;
    }
    (out + rest, true)
}

/// Quoted texts keep their quotes.
fn words(action: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = action.trim_start();
    while let Some(first) = rest.chars().next() {
        let end = match first {
            '"' | '`' => rest[1..].find(first).map_or(rest.len(), |at| at + 2),
            '(' | ')' | '|' => 1,
            _ => rest
                .find(|it: char| it.is_whitespace() || "()|\"`".contains(it))
                .unwrap_or(rest.len()),
        };
        words.push(&rest[..end]);
        rest = rest[end..].trim_start();
    }
    words
}

fn quoted(word: &str) -> Option<&str> {
    let mut quotes = ['"', '`'].into_iter();
    quotes.find_map(|quote| word.strip_prefix(quote)?.strip_suffix(quote))
}

impl Uses {
    fn add(&mut self, words: &[&str]) {
        let plain = match words {
            [rest @ .., "|", "quote" | "toJson"] => rest,
            words => words,
        };
        let literal = |word: &str| {
            let text = quoted(word).or(word.parse::<f64>().is_ok().then_some(word));
            let text = text.or(matches!(word, "true" | "false").then_some(word));
            text.filter(|it| !it.contains(['}', '\\', '"']))
                .map(str::to_owned)
        };
        let used = match *plain {
            ["env", _] => Use::Printed(None),
            ["env", _, "|", "default", default] | ["default", default, "(", "env", _, ")"] => {
                literal(default).map_or(Use::Computed, |it| Use::Printed(Some(it)))
            }
            _ => Use::Computed,
        };
        self.others |= words.contains(&"expandenv");
        for (at, _) in words.iter().enumerate().filter(|(_, word)| **word == "env") {
            let Some(name) = words.get(at + 1).and_then(|it| quoted(it)) else {
                self.others = true;
                continue;
            };
            let known = self.named.entry(name.into()).or_insert(used.clone());
            if *known != used {
                *known = Use::Computed;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_is_left_to_the_nodes_only_where_it_is_just_printed() {
        let main = r#"{{ env "A" }} {{- env `B` | default "x y" | quote -}} {{ default 80 (env "C") }} {{ if eq (env "D") "prod" }}
            {{ env "E" }} {{ env "E" | upper }} {{/* env "F" */}} {{ .settings.env }}"#;
        let template = Template {
            main: "krakend.tmpl".into(),
            files: [
                ("krakend.tmpl".into(), main.into()),
                ("partials/p".into(), "{{ env .G }}".into()),
            ]
            .into(),
            ..Template::default()
        };
        let printed = |default: Option<&str>| Use::Printed(default.map(Into::into));
        let named = [
            ("A", printed(None)),
            ("B", printed(Some("x y"))),
            ("C", printed(Some("80"))),
            ("D", Use::Computed),
            ("E", Use::Computed),
        ];
        let named = named.map(|(name, it)| (name.to_owned(), it)).into();
        assert_eq!(
            template.uses(),
            Uses {
                named,
                others: false
            }
        );
        assert!(
            Template {
                templates: Some("partials".into()),
                ..template
            }
            .uses()
            .others
        );
    }

    #[test]
    fn a_reference_outside_of_quotes_is_json_and_the_templates_own_braces_stay_text() {
        let rendered = r#"{"a": "\"$@{A}\\", "port": $@{PORT:-80}, "lua": "${x}"}"#;
        let expected = r#"{"a": "\"${A}\\", "port": "${json:PORT:-80}", "lua": "$${x}"}"#;
        assert_eq!(finish(rendered, false), (expected.into(), true));
        assert_eq!(finish("\"${x}\"", false), ("\"${x}\"".into(), false));
    }
}
