import { admin } from "../../../api/admin.ts";
import { clusterPollMs, describeCluster } from "../../../api/cluster.ts";
import { extendHistory, type History } from "../../../api/history.ts";
import {
  GetHeatMapReplySchema,
  GetHeatMapRequestSchema,
  type HeatMapSample,
} from "../../../generated/stator/console_pb.ts";
import { UnresponsiveNodes } from "../../../ui/chart/history.tsx";
import { useResource } from "../../../ui/hooks.ts";
import { Loaded } from "../../../ui/states.tsx";
import { HeatMap } from "./HeatMap.tsx";

export const HEAT_MAP_HELP = "Each key hashes to a token, so a horizontal line that stands out is a hot key.";

const POLL_MS = 5_000;
/** More boundaries would hide the load. */
const BOUNDARIES_MAX = 32;
const PAGE_MAX = 200;
const LAST_TOKEN = 2n ** 64n - 1n;

export function getHeatMap(request: { table: string; index?: string; afterMs: bigint }, signal: AbortSignal) {
  return admin([GetHeatMapRequestSchema, GetHeatMapReplySchema], request, { signal });
}

/** Polls and shows the heat map of a table, or of its global index `index`. */
export function TableHeatMap({ table, index = "", spanMs }: { table: string; index?: string; spanMs: number }) {
  const name = index ? `${table}/${index}` : table;
  const heat = useResource<History<HeatMapSample>>(
    name,
    (signal, previous) =>
      extendHistory(
        (afterMs) => getHeatMap({ table, index, afterMs }, signal),
        ({ load }) => load.reduce((sum, range) => sum + range, 0),
        previous,
      ),
    POLL_MS,
  );
  const cluster = useResource(
    table,
    (signal) => describeCluster({ table, limit: PAGE_MAX }, signal),
    clusterPollMs(POLL_MS),
  );
  const partitions = cluster.data?.status?.partitions.filter((partition) => partition.table === name) ?? [];
  const isMarked = partitions.length <= BOUNDARIES_MAX && partitions.at(-1)?.lastToken === LAST_TOKEN;
  return (
    <Loaded resource={heat} label="Loading the heat map">
      {(history) => (
        <>
          <UnresponsiveNodes nodes={history.unresponsiveNodes} />
          <HeatMap history={history} spanMs={spanMs} partitions={isMarked ? partitions : []} />
          {cluster.data && !isMarked && (
            <small class="muted">There are too many partitions to mark their boundaries.</small>
          )}
        </>
      )}
    </Loaded>
  );
}
