// The editor's look. Colours are the dashboard's tokens (style/00-tokens.css), so they follow its theme.

import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import type { Extension } from "@codemirror/state";
import { EditorView } from "@codemirror/view";
import { tags } from "@lezer/highlight";

const control = { border: "1px solid var(--edge)", borderRadius: "4px", background: "var(--sheet)", color: "var(--ink)", font: "inherit" };

const layout = EditorView.theme({
  "&": { height: "100%", color: "var(--ink)" },
  "&.cm-focused, .cm-content:focus-visible": { outline: "none" },
  ".cm-scroller": { font: "400 12px/20px var(--mono)" },
  "&.cm-editor .cm-content": { padding: "8px 0", caretColor: "var(--ink)" },
  "&.cm-editor .cm-gutters": { border: "0", background: "var(--sheet)", color: "var(--ink-3)" },
  ".cm-lineNumbers .cm-gutterElement": { minWidth: "52px", paddingRight: "6px" },
  ".cm-foldPlaceholder": { border: "0", padding: "0 6px", background: "var(--idle-soft)", color: "var(--ink-2)" },
  "&.cm-focused .cm-matchingBracket, &.cm-editor .cm-searchMatch": { background: "var(--accent-soft)" },
  "&.cm-editor .cm-searchMatch-selected": { outline: "1px solid var(--accent)" },
  "&.cm-editor .cm-panels": { borderColor: "var(--line)", background: "var(--sunk)", color: "var(--ink)" },
  "&.cm-editor .cm-textfield, &.cm-editor .cm-button": control,
  "&.cm-editor .cm-tooltip": { border: "1px solid var(--line-2)", borderRadius: "6px", background: "var(--raised)", boxShadow: "var(--shadow)" },
  "&.cm-editor .cm-tooltip-autocomplete > ul": { font: "400 12px/20px var(--mono)" },
  "&.cm-editor .cm-tooltip-autocomplete > ul > li[aria-selected]": { background: "var(--sel)", color: "var(--ink)" },
  ".cm-completionDetail": { color: "var(--ink-2)", fontStyle: "normal" },
  ".finding-line.warning, .finding-message.warning": { background: "var(--warn-soft)" },
  ".finding-line.error, .finding-message.error": { background: "var(--bad-soft)" },
  ".finding-message": { padding: "0 6px 2px", font: "400 12px/20px var(--sans)", whiteSpace: "normal", contain: "inline-size" },
  ".finding-message strong": { fontWeight: "500", color: "var(--warn)" },
  ".finding-message.error strong": { color: "var(--bad)" },
  ".finding-token": { textDecoration: "underline wavy 1px var(--warn-g)", textUnderlineOffset: "3px" },
  ".finding-token.error": { textDecorationColor: "var(--bad)" },
});

const colours = HighlightStyle.define([
  { tag: tags.string, color: "var(--accent)" },
  { tag: [tags.number, tags.bool, tags.null], color: "var(--warn)" },
  { tag: tags.punctuation, color: "var(--ink-2)" },
]);

export const theme: Extension = [layout, syntaxHighlighting(colours)];
