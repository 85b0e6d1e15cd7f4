//! Distinguishes a template from a plain document, which may contain `{{` for other reasons, such as Lua tables.

use std::path::Path;

use krakend_bundle::TemplateLayout;
use krakend_document::ConfigFormat;

use super::layout::has_usual_directories;

/// The keywords of template actions that decide what the document contains.
const STRUCTURAL_KEYWORDS: [&str; 7] =
    ["if", "else", "range", "with", "end", "template", "include"];

/// Yields the text of each template action (`{{ … }}`), without its leading trim marker.
fn actions(text: &str) -> impl Iterator<Item = &str> {
    let starts = text.split("{{").skip(1);
    starts.filter_map(|it| Some(it.split_once("}}")?.0.trim_start_matches(['-', ' '])))
}

fn prints_variable(action: &str) -> bool {
    action.starts_with("env ")
}

pub(super) fn reads_variables(text: &str) -> bool {
    let has_call = |action: &str| {
        let mut calls = action.match_indices("env ");
        calls.any(|(offset, name)| action[offset + name.len()..].starts_with(['"', '`', '\\']))
    };
    actions(text).any(|it| prints_variable(it) || has_call(it))
}

/// Whether a YAML or TOML file has template actions in comments. Authors put them there to keep the file valid for their editor,
/// and a conversion to JSON would drop them.
pub(super) fn has_commented_actions(main: &str, text: &str) -> bool {
    let comments = text.lines().filter_map(|it| Some(it.split_once('#')?.1));
    let mut words = comments
        .flat_map(actions)
        .filter_map(|it| it.split(' ').next());
    ConfigFormat::from_path(main) != ConfigFormat::Json
        && words.any(|it| STRUCTURAL_KEYWORDS.contains(&it))
}

/// Whether the file can only be a template.
pub(super) fn is_certainly_template(main: &str, text: &str) -> bool {
    main.ends_with(".tmpl")
        || (text.contains("{{") && ConfigFormat::from_path(main).parse(text).is_err())
}

/// Whether a file that is published without its directory is rendered as a template. Without `FC_ENABLE`, a valid document is
/// left to the nodes, unless its conversion to JSON changes its actions.
pub fn is_single_template(main: &str, text: &str) -> bool {
    let is_escaped = ConfigFormat::from_path(main) != ConfigFormat::Json
        && actions(text).any(|it| it.contains('"'));
    is_certainly_template(main, text)
        || has_commented_actions(main, text)
        || (is_escaped && reads_variables(text))
        || (TemplateLayout::is_enabled() && actions(text).next().is_some())
}

/// Whether the main file of a directory should be rendered as a template.
pub fn may_be_template(main: &str, text: &str, dir: &Path) -> bool {
    let has_indicator = TemplateLayout::is_enabled()
        || TemplateLayout::from_environment("") != TemplateLayout::default()
        || has_usual_directories(dir)
        || reads_variables(text)
        || has_commented_actions(main, text);
    is_certainly_template(main, text) || (text.contains("{{") && has_indicator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_in_comments_make_a_valid_file_a_template() {
        for (main, line) in [("a.yaml", "a: 1"), ("a.toml", "a = 1")] {
            let text = format!("# {{{{- if .stage.debug }}}}\n{line} # {{{{ end }}}}\n");
            assert!(
                is_single_template(main, &text) && may_be_template(main, &text, Path::new("none"))
            );
            assert!(!has_commented_actions(
                main,
                &format!("# see {{{{.Id}}}}\n{line}\n")
            ));
        }
    }

    #[test]
    fn a_variable_is_read_anywhere_in_an_action_but_not_in_a_lua_table() {
        assert!(reads_variables("{{ if eq (env `STAGE`) `dev` }}"));
        assert!(reads_variables(r#"{{ default "a" (env "X") }}"#));
        assert!(!reads_variables("t = {{a = 1, env = 2}}"));
    }
}
