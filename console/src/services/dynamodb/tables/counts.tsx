// DescribeTable's counts omit the partitions that do not respond, so a full table can seem empty during an outage.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { isClusterCurrent, isClusterDenied, latestCluster } from "../../../api/cluster.ts";
import { useStore } from "../../../api/store.ts";
import { Health_State } from "../../../generated/stator/console_pb.ts";

/** Returns whether every partition is known to have a majority, or undefined before the first report. */
function useIsAvailable(): boolean | undefined {
  const [cluster, isCurrent] = [useStore(latestCluster), useStore(isClusterCurrent)];
  const state = cluster?.health?.state;
  return cluster && isCurrent && (state === Health_State.HEALTHY || state === Health_State.DEGRADED);
}

/** Shows a count from DescribeTable, or the text `unknown` while the count may be incomplete. */
export function Count({ unknown = "Unknown", children }: { unknown?: string; children: ComponentChildren }) {
  const isAvailable = useIsAvailable();
  if (useStore(isClusterDenied)) return <span title="During an outage, this count may be too low.">{children}</span>;
  if (isAvailable === undefined) return null;
  if (isAvailable) return <>{children}</>;
  return (
    <span class="muted" title="Some partitions may not respond. See the Cluster page.">
      {unknown}
    </span>
  );
}

/** Calls `reload` when an outage ends, to replace the counts that were read during it. */
export function useReloadAfterOutage(reload: () => void) {
  const isAvailable = useIsAvailable();
  const wasAvailable = useRef(isAvailable);
  useEffect(() => {
    if (isAvailable && wasAvailable.current === false) reload();
    wasAvailable.current = isAvailable;
  }, [isAvailable, reload]);
}
