// The lists of partition changes and of background work.

import { BackgroundWork_State, type StatusReply } from "../../generated/stator/admin_pb.ts";
import { type PartitionChange, PartitionChange_Kind } from "../../generated/stator/scale_out_pb.ts";
import { bytes, count, duration, time } from "../../ui/format.ts";
import { Badge, Card, DataTable } from "../../ui/layout.tsx";
import type { Overview } from "./overview.ts";
import type { FinishedChange } from "./partitions.ts";
import { CATALOG_ID, CHANGE_STATES, GROUP_STATES, ownerName } from "./states.ts";

const CHANGES_MAX = 6;
const WORK_MAX = 10;
const list = new Intl.ListFormat("en");

/** ("node", [1, 2]) → "nodes 1 and 2". */
function named(noun: string, ids: bigint[]): string {
  return `${noun}${ids.length === 1 ? "" : "s"} ${list.format(ids.map(String))}`;
}

function subject(ids: bigint[], table: string): string {
  const [id = CATALOG_ID] = ids;
  return id === CATALOG_ID ? "the catalog" : `${named("partition", ids)} of ${ownerName({ id, table })}`;
}

function describeRunning({ kind, table, partitions, successors, fromNodes, toNodes }: PartitionChange): string {
  const start = `${CHANGE_STATES[kind].label} ${subject(partitions, table)}`;
  if (kind !== PartitionChange_Kind.MOVE) return `${start} into ${named("partition", successors)}`;
  const from = fromNodes.length > 0 ? ` from ${named("node", fromNodes)}` : "";
  return `${start}${from}${toNodes.length > 0 ? ` to ${named("node", toNodes)}` : ""}`;
}

function describeFinished({ kind, table, sources, successors, toNodes }: FinishedChange): string {
  if (kind === "move") return `Moved ${subject(sources, table)} to ${named("node", toNodes)}`;
  return `${kind === "split" ? "Split" : "Merged"} ${subject(sources, table)} into ${named("partition", successors)}`;
}

export function Changes({ overview: { status, finished } }: { overview: Overview }) {
  const running = status.balance?.changes ?? [];
  const rows = [
    ...running.map((change) => {
      const [text, { bytesDone, bytesTotal }] = [describeRunning(change), change];
      const progress = (
        <span class="row no-wrap">
          {bytesTotal > 0n && <small class="muted">{`${bytes(bytesDone)} of ${bytes(bytesTotal)}`}</small>}
          {bytesTotal > 0n ? (
            <progress key="known" aria-label={text} value={Number(bytesDone)} max={Number(bytesTotal)} />
          ) : (
            <progress key="unknown" aria-label={text} />
          )}
        </span>
      );
      return { state: CHANGE_STATES[change.kind], text, end: progress };
    }),
    ...finished.map((change) => {
      const end = <small class="muted">{time(change.atMs)}</small>;
      return { state: GROUP_STATES[change.kind], text: describeFinished(change), end };
    }),
  ];
  if (rows.length === 0) return null;
  return (
    <ul class="cluster-changes" aria-label="Changes">
      {rows.slice(0, CHANGES_MAX).map(({ state, text, end }) => (
        <li key={text} class={state.style}>
          <state.icon size={15} />
          <span>{text}</span>
          {end}
        </li>
      ))}
      {rows.length > CHANGES_MAX && <li class="muted">and {count(rows.length - CHANGES_MAX)} more</li>}
    </ul>
  );
}

/** Lists only stalled work, because other background work needs no attention. */
export function StalledWork({ status }: { status: StatusReply }) {
  const stalled = status.work.filter(({ state }) => state === BackgroundWork_State.STALLED);
  if (stalled.length === 0) return null;
  const more = stalled.length > WORK_MAX ? `The oldest ${WORK_MAX} are listed.` : undefined;
  return (
    <Card title="Stalled background work" description={more}>
      <DataTable
        label="Stalled work"
        rows={stalled.slice(0, WORK_MAX)}
        rowKey={({ name }) => name}
        columns={[
          { title: "Work", cell: ({ name }) => name },
          { title: "State", cell: () => <Badge tone="warning">Stalled</Badge> },
          { title: "No progress for", kind: "number", cell: ({ idleMs }) => duration(idleMs) },
          { title: "Age", kind: "number", cell: ({ ageMs }) => duration(ageMs) },
        ]}
      />
    </Card>
  );
}
