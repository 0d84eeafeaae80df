// Buttons and form fields.

import { Check, Copy, LoaderCircle, type LucideIcon } from "lucide-preact";
import type { ButtonHTMLAttributes, ComponentChildren, InputHTMLAttributes } from "preact";
import { useEffect, useId, useState } from "preact/hooks";
import { Link } from "wouter-preact";

type Variant = "primary" | "danger" | "quiet";

interface ButtonProps extends Omit<ButtonHTMLAttributes<HTMLButtonElement>, "icon"> {
  variant?: Variant;
  icon?: LucideIcon;
  /** Shows a spinner. The button keeps the focus, which a disabled button would lose. */
  isBusy?: boolean;
  isSmall?: boolean;
}

/** A button. One that has only an icon needs an `aria-label`, which is also its tooltip. */
export function Button({ variant, icon: Icon, isBusy, isSmall, children, ...rest }: ButtonProps) {
  const classes = ["button", variant, isSmall && "small", !children && "icon-only"].filter(Boolean).join(" ");
  return (
    <button type="button" class={classes} aria-busy={isBusy} title={rest["aria-label"]} {...rest}>
      {isBusy ? <LoaderCircle class="spin" size={16} /> : Icon && <Icon size={16} />}
      {children}
    </button>
  );
}

/** A link to another view that looks like a button. */
export function LinkButton(props: { href: string; variant?: Variant; icon?: LucideIcon; children: ComponentChildren }) {
  const { href, variant = "", icon: Icon, children } = props;
  return (
    <Link href={href} class={`button ${variant}`}>
      {Icon && <Icon size={16} />}
      {children}
    </Link>
  );
}

/** A form whose children are stacked. The browser checks `required` and `pattern` before `onSubmit` is called. */
export function Form({ onSubmit, children }: { onSubmit: () => void; children: ComponentChildren }) {
  const submit = (event: Event) => {
    event.preventDefault();
    // A dialog's form may be inside another form.
    event.stopPropagation();
    onSubmit();
  };
  return (
    <form class="stack" onSubmit={submit}>
      {children}
    </form>
  );
}

interface FieldProps {
  label: string;
  /** Leaves the label to screen readers, for rows of fields under a shared heading. */
  isLabelHidden?: boolean;
  hint?: ComponentChildren;
  error?: string;
}

type ControlAttributes = { id: string; "aria-describedby"?: string; "aria-invalid"?: boolean };

/** A label with a hint or an error for any control. `children` must pass its argument on to the control. */
export function Field(props: FieldProps & { children: (attributes: ControlAttributes) => ComponentChildren }) {
  const { label, isLabelHidden, hint, error, children } = props;
  const [id, note] = [useId(), error || hint];
  return (
    <div class="field">
      <label for={id} class={isLabelHidden ? "visually-hidden" : undefined}>
        {label}
      </label>
      {children({ id, "aria-describedby": note ? `${id}-note` : undefined, "aria-invalid": error ? true : undefined })}
      {note && (
        <small id={`${id}-note`} class={error ? "error-text" : "muted"}>
          {note}
        </small>
      )}
    </div>
  );
}

type InputProps = Omit<InputHTMLAttributes<HTMLInputElement>, "value" | "onChange" | "label">;

export function TextField(props: FieldProps & InputProps & { value: string; onChange: (value: string) => void }) {
  const { label, isLabelHidden, hint, error, onChange, ...input } = props;
  return (
    <Field {...{ label, isLabelHidden, hint, error }}>
      {(attributes) => (
        <input
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          {...input}
          {...attributes}
          onInput={(event) => onChange(event.currentTarget.value)}
        />
      )}
    </Field>
  );
}

interface ChoiceProps<T extends string> {
  value: T;
  /** Pairs of value and text. */
  options: readonly (readonly [T, string])[];
  onChange: (value: T) => void;
}

export function SelectField<T extends string>(props: FieldProps & ChoiceProps<T> & { disabled?: boolean }) {
  const { value, options, onChange, disabled, ...field } = props;
  return (
    <Field {...field}>
      {(attributes) => (
        <select {...attributes} {...{ value, disabled }} onChange={(event) => onChange(event.currentTarget.value as T)}>
          {options.map(([option, text]) => (
            <option key={option} value={option}>
              {text}
            </option>
          ))}
        </select>
      )}
    </Field>
  );
}

/** Radio buttons in one row, for choosing between a few modes of a view. */
export function SegmentedControl<T extends string>({
  label,
  value,
  options,
  onChange,
}: ChoiceProps<T> & { label: string }) {
  const name = useId();
  return (
    <div class="segmented" role="radiogroup" aria-label={label}>
      {options.map(([option, text]) => (
        <label key={option}>
          <input type="radio" name={name} checked={option === value} onChange={() => onChange(option)} />
          {text}
        </label>
      ))}
    </div>
  );
}

export function Checkbox(props: {
  label: string;
  hint?: string;
  checked: boolean;
  onChange: (checked: boolean) => void;
}) {
  const id = useId();
  return (
    <div class="checkbox">
      <input
        id={id}
        type="checkbox"
        checked={props.checked}
        aria-describedby={props.hint && `${id}-hint`}
        onChange={(event) => props.onChange(event.currentTarget.checked)}
      />
      <label for={id}>{props.label}</label>
      {props.hint && (
        <small id={`${id}-hint`} class="muted">
          {props.hint}
        </small>
      )}
    </div>
  );
}

/** Copies text with a copy event, because browsers withhold `navigator.clipboard` from pages over plain HTTP. */
function copyText(text: string): boolean {
  const write = (event: ClipboardEvent) => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", write);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", write);
  return isCopied;
}

export function CopyButton({ text, label = "Copy" }: { text: string; label?: string }) {
  const [result, setResult] = useState<string>();
  useEffect(() => {
    const timer = result ? setTimeout(() => setResult(undefined), 2_000) : undefined;
    return () => clearTimeout(timer);
  }, [result]);
  const copy = async () => {
    const copyInContext = () =>
      navigator.clipboard
        ?.writeText(text)
        .then(() => true)
        .catch(() => false);
    setResult((await copyInContext()) || copyText(text) ? "Copied" : "Select the text to copy it");
  };
  return (
    <Button isSmall icon={result === "Copied" ? Check : Copy} onClick={copy} aria-live="polite">
      {result ?? label}
    </Button>
  );
}
