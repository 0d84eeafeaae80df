// The parts that the pages of the Events section share.

import { SearchX } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { Link } from "wouter-preact";
import { hasCode } from "../../api/errors.ts";
import { Field, LinkButton } from "../../ui/controls.tsx";
import { duration } from "../../ui/format.ts";
import { Page, Tabs } from "../../ui/layout.tsx";
import { Empty } from "../../ui/states.tsx";
import { describeArn } from "./paths.ts";

const TABS = {
  queue: ["/events/queues", "Queues"],
  topic: ["/events/topics", "Topics"],
  rule: ["/events/rules", "Rules"],
  schedule: ["/events/schedules", "Schedules"],
  "Kinesis stream": ["/events/kinesis", "Kinesis"],
  "Firehose stream": ["/events/firehose", "Firehose"],
  bucket: ["/events/buckets", "Bucket events"],
} satisfies Record<string, [string, string]>;

export const isNotFound = (error: unknown) =>
  hasCode(error, "QueueDoesNotExist", "NotFound", "ResourceNotFoundException");

/** Formats a number of seconds, which SQS and SNS send as text. */
export const seconds = (value: string | number = 0) => (Number(value) === 0 ? "0 s" : duration(Number(value) * 1_000));

/** Formats the age of the oldest message, if there is one. */
export const age = (value?: number) => (value === undefined ? "–" : seconds(value));

/** The frame of the lists. */
export function ListPage({ actions, children }: { actions?: ComponentChildren; children: ComponentChildren }) {
  const description = "SQS queues, SNS topics, EventBridge rules and schedules, streams, and the events of buckets.";
  return (
    <Page title="Events" {...{ description, actions }}>
      <Tabs label="Events" tabs={Object.values(TABS)} />
      {children}
    </Page>
  );
}

interface ResourcePageProps {
  type: keyof typeof TABS;
  name: string;
  /** The error of the request that describes the resource. */
  error: unknown;
  /** A further link in the breadcrumbs, after that to the list. */
  parent?: [string, string];
  status?: ComponentChildren;
  description?: ComponentChildren;
  actions?: ComponentChildren;
  children: ComponentChildren;
}

/** The frame of one resource's page. It replaces the content if the resource does not exist. */
export function ResourcePage({ type, name, error, parent, ...page }: ResourcePageProps) {
  const frame = { title: name, parents: parent ? [TABS[type], parent] : [TABS[type]] };
  if (!isNotFound(error))
    return (
      <div class="events-resource">
        <Page {...frame} {...page} />
      </div>
    );
  const action = <LinkButton href={TABS[type][0]}>Go to {type}s</LinkButton>;
  return (
    <Page {...frame}>
      <Empty icon={SearchX} title={`This ${type} does not exist`} action={action}>
        It may have been deleted. Check its name.
      </Empty>
    </Page>
  );
}

/** Links to the page of a source or target. Other text, such as an endpoint's URL, is never a link. */
export function ArnLink({ arn }: { arn: string }) {
  const target = describeArn(arn);
  if (!target) return <span>{arn}</span>;
  return (
    <span>
      <Link href={target.path}>{target.name}</Link> <span class="muted">({target.type})</span>
    </span>
  );
}

export function TextArea(props: {
  label: string;
  hint?: string;
  rows: number;
  required?: boolean;
  value: string;
  onChange: (value: string) => void;
}) {
  const { label, hint, onChange, ...textarea } = props;
  return (
    <Field {...{ label, hint }}>
      {(attributes) => (
        <textarea
          {...attributes}
          {...textarea}
          class="code"
          spellcheck={false}
          onInput={(event) => onChange(event.currentTarget.value)}
        />
      )}
    </Field>
  );
}
