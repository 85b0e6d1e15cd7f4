// Shows the check's findings at their lines. A finding moves with its line, and disappears when that line is edited.

import { type EditorState, type Extension, StateEffect, StateField, type Text } from "@codemirror/state";
import { Decoration, type DecorationSet, EditorView, WidgetType } from "@codemirror/view";

export interface Finding {
  severity: string;
  line: number;
  column: number;
  message: string;
}

interface PlacedFinding {
  finding: Finding;
  offset: number;
}

/** A JSON string, or a literal up to the next delimiter. */
const TOKEN = /^"(?:[^"\\]|\\.)*"|^[^\s,\]}]+/;

export const showFindings = StateEffect.define<Finding[]>();

/** Converts a line and a column, both from 1 and in code points, to an offset in the document. */
export function offsetAt(doc: Text, lineNumber: number, column: number): number {
  const line = doc.line(Math.min(Math.max(lineNumber, 1), doc.lines));
  let units = 0;
  for (let passed = 1; passed < column && units < line.length; passed++) {
    units += (line.text.codePointAt(units) ?? 0) > 0xffff ? 2 : 1;
  }
  return line.from + units;
}

class MessageWidget extends WidgetType {
  constructor(private readonly finding: Finding) {
    super();
  }

  override eq(other: MessageWidget): boolean {
    return other.finding === this.finding;
  }

  toDOM(): HTMLElement {
    const row = document.createElement("div");
    row.className = `finding-message ${this.finding.severity}`;
    const label = document.createElement("strong");
    label.textContent = this.finding.severity === "error" ? "Error " : "Warning ";
    row.append(label, this.finding.message);
    return row;
  }
}

const placedFindings = StateField.define<PlacedFinding[]>({
  create: () => [],
  update(placed, transaction) {
    for (const effect of transaction.effects) {
      if (effect.is(showFindings)) {
        return effect.value.map((finding) => ({ finding, offset: offsetAt(transaction.newDoc, finding.line, finding.column) }));
      }
    }
    if (!transaction.docChanged) return placed;
    return placed.flatMap(({ finding, offset }) => {
      const moved = transaction.changes.mapPos(offset, 1);
      const isUnchanged = transaction.startState.doc.lineAt(offset).text === transaction.newDoc.lineAt(moved).text;
      return isUnchanged ? [{ finding, offset: moved }] : [];
    });
  },
});

function decorate(state: EditorState): DecorationSet {
  const ranges = state.field(placedFindings).flatMap(({ finding, offset }) => {
    const line = state.doc.lineAt(offset);
    const length = TOKEN.exec(line.text.slice(offset - line.from))?.[0].length ?? 0;
    const underline = Decoration.mark({ class: `finding-token ${finding.severity}` });
    return [
      Decoration.line({ class: `finding-line ${finding.severity}` }).range(line.from),
      Decoration.widget({ widget: new MessageWidget(finding), block: true, side: 1 }).range(line.to),
      ...(length > 0 ? [underline.range(offset, offset + length)] : []),
    ];
  });
  return Decoration.set(ranges, true);
}

export const findingMarks: Extension = [
  placedFindings,
  EditorView.decorations.compute([placedFindings], decorate),
  EditorView.contentAttributes.compute([placedFindings], (state) => ({
    "aria-invalid": String(state.field(placedFindings).some((it) => it.finding.severity === "error")),
  })),
];
