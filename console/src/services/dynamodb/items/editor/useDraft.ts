import { useRef, useState } from "preact/hooks";
import type { Item, TableDescription } from "../../../../api/types.ts";
import { useDiscardWarning } from "../../../../ui/unsaved.ts";
import { formatKey } from "../../../../ui/values.ts";
import { keyOf } from "../keys.ts";
import { changesBetween } from "../writes.ts";
import { type Draft, firstError, isPrimaryKey, toItem, withKeys } from "./draft.ts";
import { formatJson, type JsonFormat, parseJson } from "./json.ts";

export type Mode = "fields" | JsonFormat;

/** Holds the content of the editor in any of its modes. `existing` is the item being changed, unless it is new. */
export function useDraft(table: TableDescription, initial: () => Draft, existing?: Item) {
  const [root, setRoot] = useState(() => withKeys(table, initial(), !existing));
  const [json, setJson] = useState<{ format: JsonFormat; text: string }>();
  const isDirty = useRef(false);
  useDiscardWarning(isDirty);
  const current = (): Draft => {
    if (!json) return root;
    const parsed = withKeys(table, parseJson(json.text, json.format), !existing);
    const key = existing && keyOf(table, existing);
    if (key && changesBetween(key, keyOf(table, toItem(parsed))).size > 0) {
      throw new Error(`An item's key cannot change. Restore it (${formatKey(key)}), or duplicate the item instead.`);
    }
    return parsed;
  };
  const validated = (draft: Draft) => {
    const error = firstError(draft);
    if (error) throw new Error(error);
    return draft;
  };
  return {
    root,
    json,
    /** Returns the edited item, or throws an error that says what to correct. */
    item: () => toItem(validated(current())),
    setRoot(next: Draft) {
      isDirty.current = true;
      setRoot(next);
    },
    setText(text: string) {
      isDirty.current = true;
      setJson(json && { ...json, text });
    },
    /** Throws an error, and keeps the mode, if the other mode cannot show the content. */
    setMode(mode: Mode) {
      const draft = current();
      // The key of a new item may still be missing.
      const entered = draft.children.filter((child) => !isPrimaryKey(child) || child.text !== "");
      if (mode !== "fields") validated({ ...draft, children: entered });
      setJson(mode === "fields" ? undefined : { format: mode, text: formatJson(draft, mode) });
      setRoot(draft);
    },
    /** Lets the user leave without a warning. */
    markSaved() {
      isDirty.current = false;
    },
    /** Starts again with other content in the same mode. */
    reset(content: (previous: Draft) => Draft) {
      const next = withKeys(table, content(current()), !existing);
      isDirty.current = false;
      setRoot(next);
      setJson(json && { ...json, text: formatJson(next, json.format) });
    },
  };
}

export type DraftState = ReturnType<typeof useDraft>;
