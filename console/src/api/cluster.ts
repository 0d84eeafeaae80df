import type { MessageInitShape } from "@bufbuild/protobuf";
import {
  type DescribeClusterReply,
  DescribeClusterReplySchema,
  DescribeClusterRequestSchema,
} from "../generated/stator/console_pb.ts";
import { admin } from "./admin.ts";
import { isDenied } from "./errors.ts";
import { credentials } from "./session.ts";
import { Store } from "./store.ts";

/** Each partition adds this much to the polling interval, because the nodes' work to report grows with their number. */
const POLL_MS_PER_PARTITION = 10;
/** After this time without a reply, the last verdict no longer counts. The call continues, as the node may be slow. */
const OVERDUE_MS = 7_000;

/** The latest reply to any DescribeCluster call, so that the navigation never contradicts the page beside it. */
export const latestCluster = new Store<DescribeClusterReply | undefined>(undefined);
/** False if a call has failed or become overdue since that reply. */
export const isClusterCurrent = new Store(false);
/** True from the time that a call becomes overdue until a call ends. */
export const isClusterOverdue = new Store(false);
/** True if the latest call was denied. */
export const isClusterDenied = new Store(false);

// The next key may have other permissions.
credentials.subscribe(() => {
  latestCluster.set(undefined);
  isClusterDenied.set(false);
});

export async function describeCluster(
  request: MessageInitShape<typeof DescribeClusterRequestSchema>,
  signal: AbortSignal,
): Promise<DescribeClusterReply> {
  const previous = latestCluster.get();
  const timer = setTimeout(() => {
    // Another call may have been answered meanwhile.
    if (latestCluster.get() !== previous) return;
    isClusterCurrent.set(false);
    isClusterOverdue.set(true);
  }, OVERDUE_MS);
  try {
    const reply = await admin([DescribeClusterRequestSchema, DescribeClusterReplySchema], request, { signal });
    latestCluster.set(reply);
    isClusterCurrent.set(true);
    isClusterDenied.set(false);
    return reply;
  } catch (error) {
    if (signal.aborted) throw error;
    isClusterCurrent.set(false);
    if (isDenied(error)) {
      latestCluster.set(undefined);
      isClusterDenied.set(true);
    }
    throw error;
  } finally {
    clearTimeout(timer);
    if (!signal.aborted) isClusterOverdue.set(false);
  }
}

/** Returns the `pollMs` for DescribeCluster: `minimumMs`, or more in a large cluster. */
export function clusterPollMs(minimumMs: number): (reply: DescribeClusterReply) => number {
  return (reply) => Math.max(minimumMs, Number(reply.partitions) * POLL_MS_PER_PARTITION);
}
