import { CircleCheck, Table2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { clusterPollMs, describeCluster } from "../../api/cluster.ts";
import type { WrittenVersion } from "../../generated/stator/admin_pb.ts";
import { Button, CopyButton, SelectField } from "../../ui/controls.tsx";
import { Dialog } from "../../ui/Dialog.tsx";
import { counted, dateTime, duration } from "../../ui/format.ts";
import { useQueryParameter, useResource } from "../../ui/hooks.ts";
import { Card, CodeBlock, type Column, DataTable, Pager } from "../../ui/layout.tsx";
import { Empty, Loaded, Notice } from "../../ui/states.tsx";
import { formatKey } from "../../ui/values.ts";
import { CONFLICTS_MAX, type ConflictList, findLostItem, type ListedConflict, listConflicts } from "./conflicts.ts";

/** Long, because each ListConflicts call writes an audit event. */
const POLL_MS = 10_000;
const PAGE_SIZE = 10;

const keyOf = ({ conflict }: ListedConflict) => <span class="code">{formatKey(JSON.parse(conflict.key))}</span>;
const describe = (version?: WrittenVersion) => version && `in ${version.region} at ${dateTime(version.writtenMs)}`;

const COLUMNS: Column<ListedConflict>[] = [
  { title: "Key", cell: keyOf },
  { title: "Lost write at", cell: ({ conflict }) => conflict.lost && dateTime(conflict.lost.writtenMs) },
  { title: "Loser", cell: ({ conflict }) => conflict.lost?.region },
  { title: "Winner", cell: ({ conflict }) => conflict.winner?.region },
  {
    title: "Later by",
    kind: "number",
    cell: ({ conflict: { winner, lost } }) => winner && lost && duration(winner.writtenMs - lost.writtenMs),
  },
];

export function ConflictsCard({ linkedRegion }: { linkedRegion: string }) {
  const [chosen, choose] = useQueryParameter("table");
  // ListGlobalTables is always empty, but the status has a verification for each eventually consistent one.
  const cluster = useResource("", (signal) => describeCluster({}, signal), clusterPollMs(POLL_MS));
  const names = cluster.data?.status?.verifications.map(({ table }) => table) ?? [];
  const tables = [...new Set(chosen ? [...names, chosen] : names)].sort();
  const table = chosen || tables[0];
  const options = tables.map((name) => [name, name] as const);
  return (
    <Card
      title="Conflicts"
      description="If two regions write an item at once, the later write wins. A region lists the conflicts it won."
      actions={table && <SelectField label="Global table" value={table} options={options} onChange={choose} />}
    >
      {table ? (
        <TableConflicts key={table} table={table} />
      ) : (
        <Loaded resource={cluster} label="Loading global tables">
          {() => (
            <Empty icon={Table2} title="No eventually consistent global tables">
              Strongly consistent tables have no conflicts. To add a replica, open a table's Replicas tab, or run{" "}
              <code>
                aws dynamodb update-table --table-name NAME --replica-updates 'Create={`{RegionName=${linkedRegion}}`}'
              </code>
            </Empty>
          )}
        </Loaded>
      )}
    </Card>
  );
}

function TableConflicts({ table }: { table: string }) {
  const resource = useResource<ConflictList>(table, (signal, list) => listConflicts(table, signal, list), POLL_MS);
  const [start, setStart] = useState(0);
  const [opened, setOpened] = useState<ListedConflict>();
  const open = (listed: ListedConflict) => (
    <Button isSmall onClick={() => setOpened(listed)}>
      Show lost item
    </Button>
  );
  const columns: Column<ListedConflict>[] = [...COLUMNS, { title: "Actions", kind: "actions", cell: open }];
  return (
    <Loaded resource={resource} label="Loading conflicts">
      {({ conflicts, unresponsiveNodes }) => {
        const end = Math.min(start + PAGE_SIZE, conflicts.length);
        return (
          <>
            {unresponsiveNodes.length > 0 && (
              <Notice tone="warning" title="Some conflicts may be missing">
                <p>These nodes do not respond: {unresponsiveNodes.join(", ")}. The Cluster page shows what to do.</p>
              </Notice>
            )}
            {conflicts.length === 0 ? (
              <Empty icon={CircleCheck} title={`No recent conflicts in ${table}`}>
                New conflicts appear here. For writes that this region lost, open the console of the other region.
              </Empty>
            ) : (
              <>
                <DataTable
                  label="Conflicts"
                  columns={columns}
                  rows={conflicts.slice(start, end)}
                  rowKey={({ id }) => id}
                />
                <Pager
                  onPrevious={start > 0 ? () => setStart(start - PAGE_SIZE) : undefined}
                  onNext={end < conflicts.length ? () => setStart(end) : undefined}
                >
                  {conflicts.length > PAGE_SIZE && `${start + 1} to ${end} of `}
                  {conflicts.length === CONFLICTS_MAX && "the latest "}
                  {counted(conflicts.length, "conflict")}, newest first
                </Pager>
              </>
            )}
            {opened && <LostItemDialog table={table} listed={opened} onClose={() => setOpened(undefined)} />}
          </>
        );
      }}
    </Loaded>
  );
}

function LostItemDialog({ table, listed, onClose }: { table: string; listed: ListedConflict; onClose: () => void }) {
  const resource = useResource(listed.id, (signal) => findLostItem(table, listed, signal));
  return (
    <Dialog title="Lost item" isWide onClose={onClose}>
      <p>
        The write to {keyOf(listed)} {describe(listed.conflict.lost)} lost to a write {describe(listed.conflict.winner)}
        .
      </p>
      <Loaded resource={resource} label="Loading the item">
        {(item) => {
          if (item === null) return <p>The lost write was a delete, so it has no item.</p>;
          const lines = Object.entries(item).map(
            ([name, value]) => `  ${JSON.stringify(name)}: ${JSON.stringify(value)}`,
          );
          const json = `{\n${lines.join(",\n")}\n}`;
          return (
            <>
              <CodeBlock label="Item as DynamoDB JSON">{json}</CodeBlock>
              <div class="row">
                <CopyButton text={json} label="Copy JSON" />
              </div>
            </>
          );
        }}
      </Loaded>
    </Dialog>
  );
}
