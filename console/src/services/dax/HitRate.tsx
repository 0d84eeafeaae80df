import { Zap } from "lucide-preact";
import { latestCluster } from "../../api/cluster.ts";
import { recentSamples } from "../../api/history.ts";
import { useStore } from "../../api/store.ts";
import type { MetricsSample } from "../../generated/stator/console_pb.ts";
import { Chart } from "../../ui/Chart.tsx";
import { type Metrics, UnresponsiveNodes, useMetrics, useTimeRange } from "../../ui/chart/history.tsx";
import { bytes, count, duration, rounded } from "../../ui/format.ts";
import { Card, Properties } from "../../ui/layout.tsx";
import { Empty, Loaded } from "../../ui/states.tsx";

/** The current hit rate covers this many samples, because a single one is often empty. */
const CURRENT_SAMPLES = 12;

const percent = (value: number) => `${Number(value.toFixed(1))}%`;

/** Returns the share of hits in percent, or `undefined` if no read went through the cache. */
function hitRate(samples: MetricsSample[]): number | undefined {
  const sum = (field: "cacheHits" | "cacheMisses") => samples.reduce((total, one) => total + Number(one[field]), 0);
  const reads = sum("cacheHits") + sum("cacheMisses");
  return reads > 0 ? (100 * sum("cacheHits")) / reads : undefined;
}

export function HitRate() {
  const metrics = useMetrics();
  const [spanMs, rangeControl] = useTimeRange();
  const isUsed = hitRate(metrics.data?.samples ?? []) !== undefined;
  return (
    <Card title="Hit rate" actions={isUsed && rangeControl}>
      <Loaded resource={metrics} label="Loading the hit rate">
        {(data) => (
          <>
            <UnresponsiveNodes nodes={data.unresponsiveNodes} />
            {isUsed ? (
              <Statistics metrics={data} spanMs={spanMs} />
            ) : (
              <Empty icon={Zap} title="No read has used the cache in the last hour">
                Change a table below to cache its HTTP reads, which needs no change to your program. Or start the nodes
                with <code>--accelerator HOST:PORT</code> and connect a DAX client.
              </Empty>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Statistics({ metrics, spanMs }: { metrics: Metrics; spanMs: number }) {
  // The shell polls the cluster's status.
  const { cache, nodeId } = useStore(latestCluster)?.status ?? {};
  const { samples, ...axis } = recentSamples(metrics, spanMs);
  const current = hitRate(samples.slice(-CURRENT_SAMPLES));
  const entries: [string, string][] = [["Hit rate, last minute", current === undefined ? "–" : percent(current)]];
  if (cache) {
    entries.push(
      [`Entries on node ${nodeId}`, count(cache.entries)],
      [`Memory on node ${nodeId}`, bytes(cache.bytes)],
      [`Staleness bound on node ${nodeId}`, duration(cache.ageMs)],
    );
  }
  const rates = (field: "cacheHits" | "cacheMisses") =>
    samples.map((sample) => (1_000 * Number(sample[field])) / axis.intervalMs);
  const rate = [{ label: "Hit rate", color: "--series-3", values: samples.map((sample) => hitRate([sample])) }];
  const reads = [
    { label: "Hits", color: "--series-3", values: rates("cacheHits") },
    { label: "Misses", color: "--series-2", values: rates("cacheMisses"), isDashed: true },
  ];
  return (
    <>
      <Properties isLarge entries={entries} />
      <div class="columns">
        <Chart title="Hit rate of all nodes" {...axis} series={rate} format={percent} maximum={100} />
        <Chart title="Reads per second" {...axis} series={reads} format={rounded} />
      </div>
    </>
  );
}
