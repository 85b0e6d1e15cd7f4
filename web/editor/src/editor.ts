// The text editor, as the dashboard drives it (src/data/code_editor.rs). The dashboard owns the draft; this is a view of it.

import { autocompletion, closeBrackets, closeBracketsKeymap } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { json, jsonParseLinter } from "@codemirror/lang-json";
import { bracketMatching, foldGutter, foldKeymap, indentOnInput } from "@codemirror/language";
import { linter } from "@codemirror/lint";
import { search, searchKeymap } from "@codemirror/search";
import { Annotation, EditorState, type Extension } from "@codemirror/state";
import { EditorView, keymap, lineNumbers, type ViewUpdate } from "@codemirror/view";

import { type ConfigurationFormat, complete } from "./completion";
import { type Finding, findingMarks, offsetAt, showFindings } from "./findings";
import { theme } from "./theme";

/** Marks a change that came from the dashboard, so that it is not reported back. */
const fromDashboard = Annotation.define<boolean>();

export class TextEditor {
  private readonly view: EditorView;
  private format: ConfigurationFormat = { sections: [] };

  constructor(
    parent: HTMLElement,
    text: string,
    summaryId: string,
    private readonly onChange: (text: string) => void,
    private readonly onCursor: (line: number, column: number) => void,
  ) {
    const state = EditorState.create({ doc: text, extensions: this.extensions(summaryId) });
    this.view = new EditorView({ parent, state });
  }

  /** Replaces only the part that differs, so that the caret, folds and findings elsewhere stay. */
  setText(text: string): void {
    const old = this.view.state.doc.toString();
    const next = text.replace(/\r\n?/g, "\n");
    if (old === next) return;
    const shorter = Math.min(old.length, next.length);
    let [head, tail] = [0, 0];
    while (head < shorter && old[head] === next[head]) head++;
    while (head + tail < shorter && old[old.length - 1 - tail] === next[next.length - 1 - tail]) tail++;
    const changes = { from: head, to: old.length - tail, insert: next.slice(head, next.length - tail) };
    this.view.dispatch({ changes, annotations: fromDashboard.of(true) });
  }

  setFormat(formatJson: string): void {
    this.format = JSON.parse(formatJson) as ConfigurationFormat;
  }

  setFindings(findingsJson: string): void {
    const findings = JSON.parse(findingsJson) as Finding[];
    this.view.dispatch({ effects: showFindings.of(findings) });
  }

  goTo(line: number, column: number): void {
    const anchor = offsetAt(this.view.state.doc, line, column);
    this.view.dispatch({ selection: { anchor }, effects: EditorView.scrollIntoView(anchor, { y: "center" }) });
    this.view.focus();
  }

  destroy(): void {
    this.view.destroy();
  }

  private extensions(summaryId: string): Extension {
    const nonce = document.querySelector<HTMLElement>("meta[name=style-nonce]")?.nonce ?? "";
    const attributes = { "aria-label": "Configuration, JSON", "aria-describedby": summaryId, "data-testid": "editor", tabindex: "0" };
    return [
      EditorView.cspNonce.of(nonce),
      EditorView.contentAttributes.of(attributes),
      EditorView.updateListener.of((update) => this.report(update)),
      // Tab is not bound, so that it moves the focus as everywhere else.
      keymap.of([...closeBracketsKeymap, ...defaultKeymap, ...searchKeymap, ...historyKeymap, ...foldKeymap]),
      autocompletion({ icons: false, override: [(context) => complete(context, this.format)] }),
      lineNumbers(),
      foldGutter(),
      history(),
      search({ top: true }),
      json(),
      linter(jsonParseLinter()),
      indentOnInput(),
      bracketMatching(),
      closeBrackets(),
      findingMarks,
      theme,
    ];
  }

  private report(update: ViewUpdate): void {
    const { doc, selection } = update.state;
    if (update.transactions.some((it) => it.docChanged && !it.annotation(fromDashboard))) {
      this.onChange(doc.toString());
    }
    if (update.docChanged || update.selectionSet) {
      const line = doc.lineAt(selection.main.head);
      this.onCursor(line.number, selection.main.head - line.from + 1);
    }
  }
}
