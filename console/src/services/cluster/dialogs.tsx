// The dialogs that confirm changes to the cluster.

import { useState } from "preact/hooks";
import { admin, adminStream } from "../../api/admin.ts";
import { config } from "../../api/session.ts";
import {
  HoldNodesReplySchema,
  HoldNodesRequestSchema,
  type Node,
  type Partition,
  RemoveNodeReplySchema,
  RemoveNodeRequestSchema,
} from "../../generated/stator/admin_pb.ts";
import {
  MergeTableRequestSchema,
  ResizeProgressSchema,
  SplitTableRequestSchema,
} from "../../generated/stator/scale_out_pb.ts";
import { SelectField } from "../../ui/controls.tsx";
import { FormDialog } from "../../ui/Dialog.tsx";
import { dateTime, duration } from "../../ui/format.ts";
import { toast } from "../../ui/states.tsx";

interface ChangeProps {
  /** Called after the change has succeeded. */
  onDone: () => void;
  onClose: () => void;
}

const HOUR_MS = 3_600_000;
const HOLD_OPTIONS = [0.25, 1, 4, 24].map((hours) => [String(hours * HOUR_MS), duration(hours * HOUR_MS)] as const);

function PermissionHint({ action }: { action: string }) {
  return config.authentication === "key" ? (
    <small class="muted">
      This change needs the permission <code>stator:{action}</code>.
    </small>
  ) : null;
}

export function ResizeDialog(props: ChangeProps & { kind: "Split" | "Merge"; partition: Partition }) {
  const { kind, partition, onDone, onClose } = props;
  const submit = async () => {
    const [table, index] = partition.table.split("/");
    const selection = { case: "partition", value: partition.id } as const;
    const progress = await (kind === "Split"
      ? adminStream([SplitTableRequestSchema, ResizeProgressSchema], { table, index, selection })
      : adminStream([MergeTableRequestSchema, ResizeProgressSchema], { table, index, selection }));
    const outcome = progress.at(-1)?.isRunning ? "is still running" : "has finished";
    toast(`The ${kind.toLowerCase()} of partition ${partition.id} ${outcome}.`);
    onDone();
  };
  const title = `${kind} partition ${partition.id} of ${partition.table}?`;
  return (
    <FormDialog title={title} submitLabel={kind} onSubmit={submit} onClose={onClose}>
      <p>
        {kind === "Split"
          ? "Two new partitions each take half of its token range, and can then have different leaders and nodes."
          : "It merges with the next partition (or the previous, if it is last), after moving to the same nodes."}{" "}
        The table stays available.
      </p>
      <PermissionHint action={`${kind}Table`} />
    </FormDialog>
  );
}

/** Starts a maintenance hold, or releases the current one. */
export function HoldDialog({ isRelease, onDone, onClose }: ChangeProps & { isRelease: boolean }) {
  const [holdMs, setHoldMs] = useState(String(HOUR_MS));
  const submit = async () => {
    const durationMs = isRelease ? 0n : BigInt(holdMs);
    const { untilMs } = await admin([HoldNodesRequestSchema, HoldNodesReplySchema], { durationMs });
    toast(untilMs === undefined ? "The hold is released." : `The hold lasts until ${dateTime(untilMs)}.`);
    onDone();
  };
  const title = isRelease ? "Release the maintenance hold?" : "Hold for maintenance?";
  return (
    <FormDialog title={title} submitLabel={isRelease ? "Release" : "Hold"} onSubmit={submit} onClose={onClose}>
      {isRelease ? (
        <p>The cluster resumes replacing dead nodes, and moving, splitting and merging partitions.</p>
      ) : (
        <>
          <p>
            During a hold, the cluster does not replace dead nodes, and does not move, split or merge partitions by
            itself. Use it while you restart or repair machines.
          </p>
          <SelectField label="Duration" value={holdMs} options={HOLD_OPTIONS} onChange={setHoldMs} />
        </>
      )}
      <PermissionHint action="HoldNodes" />
    </FormDialog>
  );
}

export function RemoveNodeDialog({ node, onDone, onClose }: ChangeProps & { node: Node }) {
  const submit = async () => {
    await admin([RemoveNodeRequestSchema, RemoveNodeReplySchema], { id: node.id });
    toast(`The removal of node ${node.id} has started.`);
    onDone();
  };
  const title = `Remove node ${node.id} (${node.clientAddress || node.address})?`;
  return (
    <FormDialog title={title} submitLabel="Remove node" isDestructive onSubmit={submit} onClose={onClose}>
      <p>
        {node.alive
          ? "Its replicas move to other nodes, and then it stops. Keep it running until then."
          : "It is removed immediately, and other nodes rebuild its replicas. If it can be restarted, do that instead."}
      </p>
      <p>This cannot be undone. The machine can join again only with an empty data directory.</p>
      <PermissionHint action="RemoveNode" />
    </FormDialog>
  );
}
