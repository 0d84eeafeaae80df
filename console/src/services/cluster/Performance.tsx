import { recentSamples } from "../../api/history.ts";
import type { StatusReply } from "../../generated/stator/admin_pb.ts";
import type { MetricsSample } from "../../generated/stator/console_pb.ts";
import { Chart, type Series } from "../../ui/Chart.tsx";
import { type Metrics, UnresponsiveNodes, useMetrics, useTimeRange } from "../../ui/chart/history.tsx";
import { duration, rounded } from "../../ui/format.ts";
import { useQueryParameter } from "../../ui/hooks.ts";
import { Card } from "../../ui/layout.tsx";
import { Loaded } from "../../ui/states.tsx";
import { NodeSelect } from "./Nodes.tsx";
import { parseNumber } from "./overview.ts";

export function Performance({ status }: { status: StatusReply }) {
  const [parameter, setParameter] = useQueryParameter("metrics-node");
  const node = parseNumber(parameter);
  const metrics = useMetrics(node);
  const [spanMs, rangeControl] = useTimeRange();
  const setNode = (id: bigint) => setParameter(id ? String(id) : "");
  const controls = (
    <>
      {rangeControl}
      <NodeSelect label="Metrics of node" status={status} value={node} onChange={setNode} />
    </>
  );
  return (
    <Card title="Performance" description="Each node keeps the last hour until it restarts." actions={controls}>
      <Loaded resource={metrics} label="Loading the metrics">
        {(data) => <Charts metrics={data} spanMs={spanMs} />}
      </Loaded>
    </Card>
  );
}

function Charts({ metrics, spanMs }: { metrics: Metrics; spanMs: number }) {
  const { samples, ...axis } = recentSamples(metrics, spanMs);
  const rate = (label: string, color: string, field: "reads" | "writes" | "errors" | "throttles"): Series => {
    return { label, color, values: samples.map((sample) => (1_000 * Number(sample[field])) / axis.intervalMs) };
  };
  const percentiles = (label: string, color: string, field: keyof MetricsSample & `${string}Latency`): Series[] => {
    const values = (name: "p50Us" | "p99Us") =>
      samples.map((sample) => sample[field] && Number(sample[field][name]) / 1_000);
    return [
      { label: `${label} p50`, color, isDashed: true, values: values("p50Us") },
      { label: `${label} p99`, color, values: values("p99Us") },
    ];
  };
  const throughput = [
    rate("Reads", "--series-1", "reads"),
    rate("Writes", "--series-3", "writes"),
    { ...rate("Throttled", "--series-2", "throttles"), isDashed: true, isHiddenIfZero: true },
    { ...rate("Errors", "--danger", "errors"), isHiddenIfZero: true },
  ];
  const latency = [
    ...percentiles("Read", "--series-1", "readLatency"),
    ...percentiles("Write", "--series-3", "writeLatency"),
  ];
  return (
    <>
      <UnresponsiveNodes nodes={metrics.unresponsiveNodes} />
      <div class="columns" style={{ "--column": "300px" }}>
        <Chart title="Requests per second" {...axis} series={throughput} format={rounded} />
        <Chart title="Latency" {...axis} series={latency} format={duration} />
        <Chart
          title="Disk sync time"
          {...axis}
          series={percentiles("Sync", "--series-4", "syncLatency")}
          format={duration}
        />
      </div>
    </>
  );
}
