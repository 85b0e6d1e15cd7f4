// Completes keys, namespaces and values from the managers' description of the format (`GET /v1/format`).

import type { Completion, CompletionContext, CompletionResult } from "@codemirror/autocomplete";
import type { EditorView } from "@codemirror/view";

interface FormatKey {
  name: string;
  kind: string;
  section: string | null;
  choices: string[];
  field: { help: string } | null;
}

interface FormatSection {
  id: string;
  keys: FormatKey[];
  namespaces: { name: string; aliases: string[]; section: string | null; feature: { help: string } | null }[];
}

export interface ConfigurationFormat {
  sections: FormatSection[];
}

/** An object or array that is open at the caret. */
interface Container {
  isObject: boolean;
  /** The keys so far. The last one is the current one, unless `expectsKey` is set. */
  keys: string[];
  expectsKey: boolean;
}

/** The empty value of each kind of key. The caret is placed at the `|`. */
const EMPTY_VALUES: Record<string, string> = {
  flag: "true|",
  number: "|",
  any: "|",
  text: '"|"',
  duration: '"|"',
  texts: '["|"]',
  numbers: "[|]",
  objects: "[{|}]",
  object: "{|}",
  "text-map": "{|}",
  "extra-config": "{|}",
};

/** Scans the text before the caret. The syntax tree is of no use here, because a document is invalid while a key is typed. */
function scan(text: string): { containers: Container[]; openString: number | null } {
  const containers: Container[] = [];
  for (const match of text.matchAll(/"((?:[^"\\\n]|\\.)*)("?)|[{}[\],:]/g)) {
    const [token, content, closingQuote] = match;
    const current = containers.at(-1);
    if (content !== undefined) {
      if (!closingQuote && match.index + token.length === text.length) return { containers, openString: match.index };
      if (current?.expectsKey) current.keys.push(content);
    } else if (token === "{" || token === "[") {
      containers.push({ isObject: token === "{", keys: [], expectsKey: token === "{" });
    } else if (token === "}" || token === "]") {
      containers.pop();
    } else if (current) {
      current.expectsKey = current.isObject && token === ",";
    }
  }
  return { containers, openString: null };
}

/** The keys that are valid in the object at `path`. The namespaces of an `extra_config` count as its keys. */
function keysAt(format: ConfigurationFormat, path: string[]): FormatKey[] {
  const find = (id: string | null | undefined): FormatSection | undefined => format.sections.find((it) => it.id === id);
  let section = find("service");
  let keys = section?.keys ?? [];
  for (const name of path) {
    const namespace = section?.namespaces.find((it) => it.aliases.includes(name));
    const key = keys.find((it) => it.name === (namespace?.name ?? name.toLowerCase()));
    if (key?.kind === "extra-config") {
      keys = (section?.namespaces ?? []).map((it) => ({ name: it.name, kind: it.section ? "object" : "any", section: it.section, choices: [], field: it.feature }));
    } else {
      section = find(key?.section);
      keys = section?.keys ?? [];
    }
  }
  return keys;
}

/** Replaces the word at the caret, with its quotes, by `label`. Adds `valueText` unless a value follows already. */
function replaceWord(label: string, valueText: string): Completion["apply"] {
  return (view: EditorView, _: Completion, wordFrom: number, wordTo: number): void => {
    const { doc } = view.state;
    const isQuoted = doc.sliceString(wordFrom - 1, wordFrom) === '"';
    const after = doc.sliceString(wordTo, doc.lineAt(wordTo).to);
    const rest = (isQuoted ? /^[\w/.-]*"/.exec(after)?.[0] : undefined) ?? "";
    const following = doc.sliceString(wordTo + rest.length, wordTo + rest.length + 200).trimStart();
    const comma = valueText.includes("|") && following.startsWith('"') ? "," : "";
    const text = `"${label}"` + (following.startsWith(":") ? "" : valueText + comma);
    const from = isQuoted ? wordFrom - 1 : wordFrom;
    const anchor = from + (text.includes("|") ? text.indexOf("|") : text.length);
    view.dispatch({ changes: { from, to: wordTo + rest.length, insert: text.replace("|", "") }, selection: { anchor }, userEvent: "input.complete" });
  };
}

export function complete(context: CompletionContext, format: ConfigurationFormat): CompletionResult | null {
  const { containers, openString } = scan(context.state.doc.sliceString(0, context.pos));
  const current = containers.at(-1);
  const from = openString === null ? (context.matchBefore(/[\w/-]*/)?.from ?? context.pos) : openString + 1;
  if (!current?.isObject || (openString === null && from === context.pos && !context.explicit)) return null;
  const parents = containers.slice(0, -1).filter((it) => it.isObject);
  const keys = keysAt(format, parents.map((it) => it.keys.at(-1) ?? ""));
  const toKeyOption = (key: FormatKey): Completion => ({
    label: key.name,
    detail: key.kind === "any" ? undefined : key.kind,
    info: key.field?.help,
    boost: key.field ? 1 : 0,
    apply: replaceWord(key.name, `: ${EMPTY_VALUES[key.kind] ?? ""}`),
  });
  const choices = keys.find((it) => it.name === current.keys.at(-1)?.toLowerCase())?.choices ?? [];
  const options = current.expectsKey
    ? keys.filter((it) => !current.keys.includes(it.name)).map(toKeyOption)
    : choices.map((label): Completion => ({ label, apply: replaceWord(label, "") }));
  return { from, options, validFor: /^[\w/-]*$/ };
}
