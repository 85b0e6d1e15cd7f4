//! Maps keys to actions: `/` searches, `g` and a letter open a page, `j` and `k` move between rows, `[` and `]` change the time
//! range, `?` shows help, and Esc closes.

use super::route::NavSection;

/// The action that a keyboard shortcut triggers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShortcutAction {
    Search,
    Open(NavSection),
    NextRow,
    PreviousRow,
    ShorterRange,
    LongerRange,
    Help,
    Close,
}

/// Turns key presses into actions, and tracks the `g` prefix of two-key shortcuts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShortcutParser {
    g_pending: bool,
}

impl ShortcutParser {
    /// Handles a key, named as in `KeyboardEvent.key`. `typing` is true while an input field has the focus.
    pub fn press(&mut self, key: &str, typing: bool) -> Option<ShortcutAction> {
        let after_g = std::mem::take(&mut self.g_pending);
        if key == "Escape" {
            return Some(ShortcutAction::Close);
        }
        if typing {
            return None;
        }
        if after_g {
            let found = NavSection::ALL
                .into_iter()
                .find(|s| key.chars().eq([s.shortcut_key()]));
            return found.map(ShortcutAction::Open);
        }
        match key {
            "g" => {
                self.g_pending = true;
                None
            }
            "/" => Some(ShortcutAction::Search),
            "j" => Some(ShortcutAction::NextRow),
            "k" => Some(ShortcutAction::PreviousRow),
            "[" => Some(ShortcutAction::ShorterRange),
            "]" => Some(ShortcutAction::LongerRange),
            "?" => Some(ShortcutAction::Help),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn g_and_a_letter_open_a_page_and_anything_else_forgets_the_g() {
        let mut keys = ShortcutParser::default();
        assert_eq!(keys.press("g", false), None);
        assert_eq!(
            keys.press("n", false),
            Some(ShortcutAction::Open(NavSection::Nodes))
        );
        assert_eq!(keys.press("n", false), None);
        keys.press("g", false);
        assert_eq!(keys.press("x", false), None);
        assert_eq!(keys.press("n", false), None);
    }

    #[test]
    fn letters_typed_into_a_field_do_nothing_but_escape_closes() {
        let mut keys = ShortcutParser::default();
        for key in ["g", "/", "j", "?"] {
            assert_eq!(keys.press(key, true), None, "{key}");
        }
        assert_eq!(keys.press("Escape", true), Some(ShortcutAction::Close));
        assert_eq!(keys.press("]", false), Some(ShortcutAction::LongerRange));
    }
}
