// The parts that all views of the nodes' history share.

import { admin } from "../../api/admin.ts";
import { extendHistory, type History } from "../../api/history.ts";
import {
  GetMetricsReplySchema,
  GetMetricsRequestSchema,
  type MetricsSample,
} from "../../generated/stator/console_pb.ts";
import { SegmentedControl } from "../controls.tsx";
import { type Resource, useQueryParameter, useResource } from "../hooks.ts";
import { Notice } from "../states.tsx";

export type Metrics = History<MetricsSample>;

const POLL_MS = 5_000;
const RANGES = [
  ["", "5 min", 300_000],
  ["15m", "15 min", 900_000],
  ["1h", "1 h", 3_600_000],
] as const;

/** Polls the last hour's metrics of one node, or of all nodes if `node` is 0. */
export function useMetrics(node = 0n): Resource<Metrics> {
  const load = (signal: AbortSignal, previous?: Metrics) =>
    extendHistory(
      (afterMs) => admin([GetMetricsRequestSchema, GetMetricsReplySchema], { afterMs, node }, { signal }),
      ({ reads, writes }) => Number(reads + writes),
      previous,
    );
  return useResource(String(node), load, POLL_MS);
}

/** Returns the length of the time range in the URL, and a control that changes it. */
export function useTimeRange() {
  const [parameter, setParameter] = useQueryParameter("range");
  const [value, , spanMs] = RANGES.find(([name]) => name === parameter) ?? RANGES[0];
  const options = RANGES.map(([name, text]) => [name, text] as const);
  return [
    spanMs,
    <SegmentedControl key="" label="Time range" {...{ value, options }} onChange={setParameter} />,
  ] as const;
}

/** Reports the nodes whose counts a reply lacks. */
export function UnresponsiveNodes({ nodes }: { nodes: bigint[] }) {
  if (nodes.length === 0) return null;
  const text =
    nodes.length === 1
      ? `Node ${nodes[0]} has sent no history, so its`
      : `Nodes ${new Intl.ListFormat("en").format(nodes.map(String))} have sent no history, so their`;
  return <Notice tone="warning">{text} share of the requests may be missing here.</Notice>;
}
