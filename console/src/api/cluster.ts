import type { MessageInitShape } from "@bufbuild/protobuf";
import {
  type DescribeClusterReply,
  DescribeClusterReplySchema,
  DescribeClusterRequestSchema,
} from "../generated/stator/console_pb.ts";
import { admin } from "./admin.ts";
import { Store } from "./store.ts";

/** Each partition adds this much to the polling interval, because the nodes' work to report grows with their number. */
const POLL_MS_PER_PARTITION = 10;

/** The latest reply to any DescribeCluster call, so that the navigation never contradicts the page beside it. */
export const latestCluster = new Store<DescribeClusterReply | undefined>(undefined);

export async function describeCluster(
  request: MessageInitShape<typeof DescribeClusterRequestSchema>,
  signal: AbortSignal,
): Promise<DescribeClusterReply> {
  const reply = await admin([DescribeClusterRequestSchema, DescribeClusterReplySchema], request, { signal });
  latestCluster.set(reply);
  return reply;
}

/** Returns the `pollMs` for DescribeCluster: `minimumMs`, or more in a large cluster. */
export function clusterPollMs(minimumMs: number): (reply: DescribeClusterReply) => number {
  return (reply) => Math.max(minimumMs, Number(reply.partitions) * POLL_MS_PER_PARTITION);
}
