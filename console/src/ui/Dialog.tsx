import { Plus, X } from "lucide-preact";
import type { ComponentChildren, ComponentType } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Button, Form, TextField } from "./controls.tsx";
import { useAction } from "./hooks.ts";
import { ErrorNotice } from "./states.tsx";

interface DialogProps {
  title: string;
  onClose: () => void;
  isWide?: boolean;
  /** Keeps the dialog open, because a request is running whose outcome it has to show. */
  isLocked?: boolean;
  children: ComponentChildren;
}

/** A modal dialog, which is open while it is rendered. It focuses its first field, and Escape closes it. */
export function Dialog({ title, onClose, isWide, isLocked, children }: DialogProps) {
  const [ref, id] = [useRef<HTMLDialogElement>(null), useId()];
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    dialog?.querySelector<HTMLElement>("input:enabled, select:enabled, textarea:enabled")?.focus();
    // Closing returns the focus to the element that opened the dialog.
    return () => dialog?.close();
  }, [ref]);
  return (
    <dialog
      ref={ref}
      class={isWide ? "wide" : undefined}
      aria-labelledby={id}
      onClose={onClose}
      closedby={isLocked ? "none" : undefined}
      onCancel={(event) => isLocked && event.preventDefault()}
    >
      <div class="stack">
        <div class="row spread no-wrap">
          <h2 id={id}>{title}</h2>
          <Button variant="quiet" icon={X} aria-label="Close" disabled={isLocked} onClick={onClose} />
        </div>
        {children}
      </div>
    </dialog>
  );
}

interface FormDialogProps extends DialogProps {
  submitLabel: string;
  /** Makes the change. The dialog closes if it succeeds, and shows the error otherwise. */
  onSubmit: () => Promise<unknown>;
  isDestructive?: boolean;
  /** Further buttons, at the start of the footer. */
  footer?: ComponentChildren;
}

/** A dialog with a form that makes one change. */
export function FormDialog({ submitLabel, onSubmit, isDestructive, footer, children, ...dialog }: FormDialogProps) {
  const submit = useAction(async () => {
    await onSubmit();
    dialog.onClose();
  });
  return (
    <Dialog {...dialog} isLocked={submit.isRunning}>
      <Form onSubmit={submit.run}>
        {children}
        <ErrorNotice error={submit.error} />
        <div class="row spread">
          <div class="row">{footer}</div>
          <div class="row">
            <Button disabled={submit.isRunning} onClick={dialog.onClose}>
              Cancel
            </Button>
            <Button type="submit" variant={isDestructive ? "danger" : "primary"} isBusy={submit.isRunning}>
              {submitLabel}
            </Button>
          </div>
        </div>
      </Form>
    </Dialog>
  );
}

/**
 * Returns the open dialog, and a function that opens one.
 *
 * A dialog keeps the data that it was opened with, so polling cannot change its meaning while the user reads it.
 */
export function useDialog() {
  const [dialog, setDialog] = useState<ComponentChildren>();
  const open = (render: (onClose: () => void) => ComponentChildren) => setDialog(render(() => setDialog(undefined)));
  return [dialog, open] as const;
}

/** Returns a page's primary button, which opens `Create`, and that dialog while it is open. */
export function useCreateDialog(label: string, Create: ComponentType<{ onClose: () => void }>) {
  const [dialog, open] = useDialog();
  const button = (
    <Button variant="primary" icon={Plus} onClick={() => open((onClose) => <Create onClose={onClose} />)}>
      {label}
    </Button>
  );
  return [button, dialog] as const;
}

/** A field that keeps its form from being submitted until the user has typed the resource's name. */
export function ConfirmNameField({ name }: { name: string }) {
  const [typed, setTyped] = useState("");
  return (
    <TextField
      label={`Type ${name} to confirm`}
      required
      // The dot is the only character of a resource's name that has a meaning in a pattern.
      pattern={name.replaceAll(".", "\\.")}
      title={name}
      value={typed}
      onChange={setTyped}
    />
  );
}
