import { Merge, Split, X } from "lucide-preact";
import { useState } from "preact/hooks";
import type { Partition, Replica } from "../../generated/stator/admin_pb.ts";
import { Button } from "../../ui/controls.tsx";
import { bytes, count, counted } from "../../ui/format.ts";
import { Badge, type Column, DataTable, Properties } from "../../ui/layout.tsx";
import { ResizeDialog } from "./dialogs.tsx";
import type { Overview } from "./overview.ts";
import { formatFractions, tokenFractions } from "./partitions.ts";
import { type Group, groupState, ownerName, replicaState } from "./states.ts";

interface DetailsProps {
  overview: Overview;
  group: Group;
  onResize: (kind: "Split" | "Merge", partition: Partition) => void;
  onClose: () => void;
}

/** Returns a function that opens the dialog for a split or merge, and that dialog, which outlives the partition. */
export function useResizeDialog(onDone: () => void) {
  const [request, setRequest] = useState<{ kind: "Split" | "Merge"; partition: Partition }>();
  const open: DetailsProps["onResize"] = (kind, partition) => setRequest({ kind, partition });
  return [
    open,
    request && <ResizeDialog {...request} onDone={onDone} onClose={() => setRequest(undefined)} />,
  ] as const;
}

export function PartitionDetails({ overview, group, onResize, onClose }: DetailsProps) {
  const { status } = overview;
  const { partition } = group;
  const state = groupState(overview, group);
  const title = partition ? `Partition ${group.id} of ${ownerName(group)}` : "Catalog";
  // Only a system table has a colon in its name.
  const canSplit = group.table !== "" && !group.table.includes(":");
  const hasNeighbour = partition && (partition.firstToken > 0n || tokenFractions(partition)[1] < 1);
  const hasMerge = canSplit && hasNeighbour;
  const columns: Column<Replica>[] = [
    { title: "Replica on", cell: ({ node }) => `Node ${node}` },
    { title: "Role", cell: (replica) => replicaState(status, group, replica).label },
    {
      title: "Applied index",
      kind: "number",
      cell: (one) => (one.appliedIndex === undefined ? "–" : count(one.appliedIndex)),
    },
    { title: "Lag", kind: "number", cell: ({ lag }) => (lag === undefined ? "–" : counted(lag, "entry", "entries")) },
  ];
  return (
    <section class="cluster-details stack tight" aria-label={title}>
      <div class="row spread">
        <div class="row">
          <h3>{title}</h3>
          {state && <span class={`badge ${state.style}`}>{state.label}</span>}
          {partition?.quiescent && <Badge>Quiescent</Badge>}
        </div>
        <div class="row">
          {partition && canSplit && (
            <Button isSmall icon={Split} onClick={() => onResize("Split", partition)}>
              Split
            </Button>
          )}
          {hasMerge && (
            <Button isSmall icon={Merge} onClick={() => onResize("Merge", partition)}>
              Merge
            </Button>
          )}
          <Button isSmall variant="quiet" icon={X} aria-label="Close the details" onClick={onClose} />
        </div>
      </div>
      <div class="columns">
        {partition ? (
          <Properties
            entries={[
              ["Token range", formatFractions(tokenFractions(partition))],
              ["Leader", group.leader ? `Node ${group.leader}` : "None"],
              ["Items", count(partition.items)],
              ["Size", bytes(partition.bytes)],
            ]}
          />
        ) : (
          <p class="muted">The catalog stores the definitions of the tables, and where their partitions are.</p>
        )}
        <DataTable
          label="Replicas"
          columns={columns}
          rows={group.replicas.toSorted((left, right) => Number(left.node - right.node))}
          rowKey={({ id }) => String(id)}
        />
      </div>
    </section>
  );
}
