import { FolderOpen } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { Link } from "wouter-preact";
import { count } from "../../../ui/format.ts";
import { useResource } from "../../../ui/hooks.ts";
import { Badge, Card, type Column, DataTable, Properties } from "../../../ui/layout.tsx";
import { Empty, Loaded, Notice } from "../../../ui/states.tsx";
import { folderPath } from "../../s3/paths.ts";
import { BACKLOG_COLUMNS, backlogEntries } from "../backlog.ts";
import { ArnLink, ListPage, ResourcePage, seconds } from "../common.tsx";
import { Excerpt } from "../messages.tsx";
import { filteredByName, type ListSource, PagedList, type Row } from "../PagedList.tsx";
import { bucketPath, busPath } from "../paths.ts";
import { DEFAULT_BUS } from "../rules/api.ts";
import { type Bucket, listBuckets, type Rule } from "./api.ts";

const POLL_MS = 5_000;

/** The row for a bucket that sends its events to EventBridge. */
const BUS_RULE: Rule = { id: "–", destination: "", events: ["All"], prefix: null, suffix: null };

const SOURCE: ListSource<Bucket, Bucket> = {
  label: "Buckets",
  noun: "bucket",
  ...filteredByName(listBuckets, ({ name }) => name),
  describe: async (bucket) => bucket,
  isStale: () => false,
};

const COLUMNS: Column<Row<Bucket, Bucket>>[] = [
  { title: "Name", cell: ({ item }) => <Link href={bucketPath(item.name)}>{item.name}</Link> },
  { title: "State", cell: ({ item }) => stateOf(item) },
  { title: "Source", cell: ({ item }) => sourceOf(item) },
  { title: "Targets", cell: ({ item }) => targetsOf(item) },
  ...BACKLOG_COLUMNS,
];

const RULE_COLUMNS: Column<Rule>[] = [
  { title: "Target", cell: ({ destination }) => targetOf(destination) },
  { title: "Events", cell: ({ events }) => events.map((event) => <div key={event}>{event}</div>) },
  {
    title: "Keys",
    cell: ({ prefix, suffix }) => (prefix || suffix ? <Excerpt text={`${prefix ?? ""}*${suffix ?? ""}`} /> : "All"),
  },
  { title: "ID", cell: ({ id }) => id },
];

function rulesOf({ configuration: { rules, sends_to_eventbridge } }: Bucket): Rule[] {
  return sends_to_eventbridge ? [...rules, BUS_RULE] : rules;
}

function stateOf(bucket: Bucket) {
  if (bucket.source.type === "off") return <Badge>Off</Badge>;
  if (rulesOf(bucket).length === 0) return <Badge>No rules</Badge>;
  return bucket.error ? <Badge tone="danger">Failing</Badge> : <Badge tone="success">On</Badge>;
}

function sourceOf({ source }: Bucket): string {
  if (source.type === "poll") return `Polling every ${seconds(source.interval_s)}`;
  return { webhook: "Webhook", own: "Writes to Stator", off: "None" }[source.type];
}

function targetOf(destination: string) {
  if (destination) return <ArnLink arn={destination} />;
  return (
    <span>
      <Link href={busPath(DEFAULT_BUS)}>{DEFAULT_BUS}</Link> <span class="muted">(bus)</span>
    </span>
  );
}

function targetsOf(bucket: Bucket) {
  const destinations = [...new Set(rulesOf(bucket).map(({ destination }) => destination))];
  if (destinations.length === 0) return <span class="muted">None</span>;
  return destinations.map((destination) => <div key={destination}>{targetOf(destination)}</div>);
}

function NoSettings({ title }: { title: string }) {
  return (
    <Empty icon={FolderOpen} title={title}>
      <code>stator buckets notify</code> sends a bucket's events to a function, queue, topic or bus. You see only the
      buckets for which you have <code>s3:GetBucketNotification</code>.
    </Empty>
  );
}

export function BucketList() {
  return (
    <ListPage>
      <Card>
        <PagedList source={SOURCE} columns={COLUMNS} empty={<NoSettings title="No buckets with events yet" />} />
      </Card>
    </ListPage>
  );
}

export function BucketPage({ name }: { name: string }) {
  const buckets = useResource(name, listBuckets, POLL_MS);
  const bucket = buckets.data?.find((other) => other.name === name);
  return (
    <ResourcePage type="bucket" name={name} error={buckets.error} status={bucket && stateOf(bucket)}>
      <Loaded resource={buckets} label="Loading the bucket">
        {() => (bucket ? <Details bucket={bucket} /> : <NoSettings title="This bucket has no event settings" />)}
      </Loaded>
    </ResourcePage>
  );
}

function objectsEntry({ name, source, objects }: Bucket): [string, ComponentChildren] {
  if (source.type !== "own") return ["Objects in the last listing", objects === null ? "–" : count(objects)];
  const link = <Link href={folderPath(name)}>s3://{name}</Link>;
  return ["Objects", link];
}

function Details({ bucket }: { bucket: Bucket }) {
  const rules = rulesOf(bucket);
  const description = (
    <>
      Change the rules{bucket.source.type !== "own" && " and the source"} with <code>stator buckets</code>.
    </>
  );
  return (
    <>
      {bucket.error && (
        <Notice tone="danger" title="The last listing failed">
          <p>{bucket.error}</p>
        </Notice>
      )}
      <Card>
        <Properties entries={[["Source", sourceOf(bucket)], ...backlogEntries(bucket), objectsEntry(bucket)]} />
      </Card>
      <Card title="Rules" description={description}>
        {rules.length > 0 ? (
          <DataTable label="Rules" columns={RULE_COLUMNS} rows={rules} rowKey={(_, index) => index} />
        ) : (
          <p class="muted">This bucket has no rules, so it sends no events.</p>
        )}
      </Card>
    </>
  );
}
