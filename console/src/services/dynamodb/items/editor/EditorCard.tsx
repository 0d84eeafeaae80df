import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { ApiError } from "../../../../api/errors.ts";
import { Form, SegmentedControl } from "../../../../ui/controls.tsx";
import { Editor } from "../../../../ui/Editor.tsx";
import { Card } from "../../../../ui/layout.tsx";
import { ErrorNotice, Notice } from "../../../../ui/states.tsx";
import { Fields } from "./Fields.tsx";
import type { DraftState, Mode } from "./useDraft.ts";

const MODES = [
  ["fields", "Fields"],
  ["plain", "Plain JSON"],
  ["dynamodb", "DynamoDB JSON"],
] as const;

interface EditorCardProps {
  title: string;
  description?: string;
  draft: DraftState;
  isNew: boolean;
  /** The error of the latest attempt to save. After one, missing values count as errors. */
  error?: unknown;
  onSubmit: () => void;
  /** Replaces the error's notice, and stays during further edits. */
  conflict?: ComponentChildren;
  /** The buttons, which stay in view below a long item. */
  children: ComponentChildren;
}

/** The form that creating and changing an item have in common. */
export function EditorCard({ title, description, draft, isNew, error, onSubmit, ...props }: EditorCardProps) {
  const [modeError, setModeError] = useState<{ text: string }>();
  const [outdatedError, setOutdatedError] = useState<unknown>();
  const content = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const fields = [...(content.current?.querySelectorAll("textarea") ?? [])];
    if (isNew) (fields.find((field) => field.value === "") ?? fields[0])?.focus();
  }, [draft.root.id]);
  // An edit may have corrected the error.
  useLayoutEffect(() => {
    setModeError(undefined);
    setOutdatedError(error);
  }, [draft.root, draft.json]);
  const setMode = (mode: Mode) => {
    try {
      draft.setMode(mode);
    } catch (reason) {
      setModeError({ text: (reason as Error).message });
    }
  };
  const mode = draft.json?.format ?? "fields";
  const modes = <SegmentedControl<Mode> label="Edit as" value={mode} options={MODES} onChange={setMode} />;
  return (
    <Card title={title} description={description && <span class="items-text">{description}</span>} actions={modes}>
      {modeError && (
        <Notice tone="danger" title="The view cannot be switched">
          <p>{modeError.text}</p>
        </Notice>
      )}
      <Form onSubmit={onSubmit}>
        <div ref={content}>
          {draft.json ? (
            <Editor
              key={mode}
              label="Item"
              language="json"
              lines={12}
              value={draft.json.text}
              onChange={draft.setText}
              onSubmit={onSubmit}
            />
          ) : (
            <Fields
              key={draft.root.id}
              draft={draft.root}
              path=""
              isKeyLocked={!isNew}
              isSubmitted={error !== undefined}
              onChange={draft.setRoot}
            />
          )}
        </div>
        <div class="stack tight items-footer">
          {props.conflict || (error !== outdatedError && <SaveError error={error} />)}
          <div class="row spread">{props.children}</div>
        </div>
      </Form>
    </Card>
  );
}

function SaveError({ error }: { error: unknown }) {
  if (error instanceof ApiError || !(error instanceof Error)) return <ErrorNotice error={error} />;
  return (
    <Notice tone="danger" title="The item was not saved">
      <p>{error.message}</p>
    </Notice>
  );
}
