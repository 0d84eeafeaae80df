// The parts that the views of a restore share.

import { Link } from "wouter-preact";
import { admin } from "../../api/admin.ts";
import {
  DescribeTableRestoreReplySchema,
  DescribeTableRestoreRequestSchema,
} from "../../generated/stator/console_pb.ts";
import { Notice, TextWithCode } from "../../ui/states.tsx";

export const SETTINGS_NOTE =
  "The new table gets the items and indexes, but no stream, time to live, tags, policy or point-in-time recovery.";

/** The reply has a restore while one into `table` runs, and for an hour after it has failed. */
export function describeRestore(table: string, signal: AbortSignal) {
  return admin([DescribeTableRestoreRequestSchema, DescribeTableRestoreReplySchema], { table }, { signal });
}

export function RestoreFailure({ table, reason }: { table: string; reason: string }) {
  return (
    <Notice tone="danger" title={`The restore into ${table} failed`}>
      <p>
        Reason: <TextWithCode text={reason} />
      </p>
      <p>
        The incomplete table is deleted, and no other table has changed. Check the archive with{" "}
        <code>stator archive verify</code>, then restore a different point in time or{" "}
        <Link href="/backups">another backup</Link>.
      </p>
    </Notice>
  );
}
