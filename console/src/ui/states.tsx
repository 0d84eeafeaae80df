// The loading, empty and error states that every page has, and other messages.

import { CircleAlert, CircleCheck, Info, LoaderCircle, type LucideIcon, TriangleAlert } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { Link } from "wouter-preact";
import { ApiError, isDenied, isThrottling, NO_RESPONSE } from "../api/errors.ts";
import { Store, useStore } from "../api/store.ts";
import { Button } from "./controls.tsx";
import type { Resource } from "./hooks.ts";

export type Tone = "info" | "success" | "warning" | "danger";

const ICONS = { info: Info, success: CircleCheck, warning: TriangleAlert, danger: CircleAlert };
const TOAST_MS = 5_000;

export function Notice(props: {
  tone: Tone;
  title?: string;
  action?: ComponentChildren;
  children?: ComponentChildren;
}) {
  const Icon = ICONS[props.tone];
  return (
    <div class={`notice ${props.tone}`} role={props.tone === "danger" ? "alert" : "status"}>
      <Icon size={18} />
      <div class="notice-text">
        {props.title && <strong>{props.title}</strong>}
        {props.children}
      </div>
      {props.action}
    </div>
  );
}

/** Returns a title for the error, and advice unless the error's own message has it. */
function explain(error: unknown): [title: string, advice?: string] {
  if (!(error instanceof ApiError)) return ["Error"];
  if (error.code === NO_RESPONSE) {
    return ["No response", "Check that the node is running. If you made a change, check whether it took effect."];
  }
  if (isDenied(error)) {
    if (/^User: \S+:root .* resource-based policy/.test(error.message)) {
      return ["Access denied", "The policy also applies to the root key, but this key can always remove the policy."];
    }
    return ["Access denied", "Sign in with a key that has this permission."];
  }
  if (isThrottling(error)) return ["Throttled", "Wait, then try again."];
  if (error.status >= 500) return ["The cluster cannot serve this request", "The Cluster page shows the cause."];
  // "ResourceNotFoundException" becomes "Resource not found".
  const name = error.code.replace(/Exception$/, "").replace(/(?<=[a-z])[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  return [name === "Validation" ? "Invalid request" : name];
}

/** Shows a failed request with advice. Renders nothing if `error` is undefined. */
export function ErrorNotice({ error, onRetry }: { error: unknown; onRetry?: () => void }) {
  if (error === undefined) return null;
  const [title, advice] = explain(error);
  const retry = onRetry && (
    <Button isSmall onClick={onRetry}>
      Try again
    </Button>
  );
  return (
    <Notice tone="danger" title={title} action={retry}>
      <p>
        <TextWithCode text={error instanceof Error ? error.message : String(error)} />
      </p>
      {advice && <p>{advice}</p>}
      {error instanceof ApiError && isDenied(error) && <ExplainLink message={error.message} />}
    </Notice>
  );
}

/** Links to the explanation of the request that a denial's message names. */
function ExplainLink({ message }: { message: string }) {
  const pattern =
    /User: (?<principal>\S+) is not authorized to perform: (?<action>\S+)(?: on resource: (?<resource>\S+))?/;
  const { principal = "", action = "", resource = "" } = pattern.exec(message)?.groups ?? {};
  return (
    <p>
      <Link href={`/access/explain?${new URLSearchParams({ principal, action, resource })}`}>Explain this denial</Link>.
      That needs <code>iam:SimulatePrincipalPolicy</code>, so you may have to send the link to an administrator.
    </p>
  );
}

/** Shows a node's message, with the parts in backquotes as code. */
export function TextWithCode({ text }: { text: string }) {
  return <>{text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? <code key={part}>{part}</code> : part))}</>;
}

export function Loading({ label }: { label: string }) {
  return (
    <p class="loading" role="status">
      <LoaderCircle class="spin" size={18} />
      {label}…
    </p>
  );
}

/** The state of a view without content. `children` explain how to get some. */
export function Empty(props: {
  icon: LucideIcon;
  title: string;
  action?: ComponentChildren;
  children: ComponentChildren;
}) {
  return (
    <div class="empty">
      <props.icon size={28} />
      <strong>{props.title}</strong>
      <p class="muted">{props.children}</p>
      {props.action}
    </div>
  );
}

/** Renders a resource's data, or its loading or error state. After an error, older data stays below the error. */
export function Loaded<T>(props: { resource: Resource<T>; label: string; children: (data: T) => ComponentChildren }) {
  const { data, error, reload } = props.resource;
  // The shell already reports that the node does not respond.
  const isReported = data !== undefined && error instanceof ApiError && error.code === NO_RESPONSE;
  return (
    <>
      {!isReported && <ErrorNotice error={error} onRetry={reload} />}
      {data === undefined ? error === undefined && <Loading label={props.label} /> : props.children(data)}
    </>
  );
}

const toastMessage = new Store<{ text: string } | undefined>(undefined);

/** Briefly confirms a change that succeeded. Errors belong next to their cause instead. */
export function toast(text: string) {
  const message = { text };
  toastMessage.set(message);
  setTimeout(() => toastMessage.get() === message && toastMessage.set(undefined), TOAST_MS);
}

export function Toasts() {
  const message = useStore(toastMessage);
  return (
    <div class="toasts" role="status">
      {message && (
        <p class="toast">
          <CircleCheck size={18} />
          {message.text}
        </p>
      )}
    </div>
  );
}
