import { FAULTS } from "../labels.ts";
import type { Run } from "../run.ts";
import { type Axis, position, type Step, ticksOf } from "./axis.ts";
import type { Chart, Series } from "./charts.ts";
import { visibleFaults } from "./Lanes.tsx";

/** A single error among fifty orders must be visible. In percent of the chart's height. */
const BAR_HEIGHT_MIN = 4;

/** Returns the path of a series in a box of 100 by 100. */
function pathOf({ shape, value }: Series, steps: Step[], axis: Axis, y: (value: number) => number): string {
  let isConnected = false;
  const parts = steps.map((step) => {
    const [measured, left, right] = [value(step), position(axis, step.from), position(axis, step.to)];
    const command = isConnected ? "L" : "M";
    isConnected = measured !== undefined;
    if (measured === undefined) return "";
    if (shape !== "bars") return `${command}${left} ${y(measured)}H${right}`;
    return measured > 0 ? `M${left} 100V${Math.min(y(measured), 100 - BAR_HEIGHT_MIN)}H${right}V100Z` : "";
  });
  return parts.join("");
}

export function SeriesName({ series }: { series: Series }) {
  return (
    <span class="experiments-key" style={{ "--tone": series.color }}>
      {series.name}
    </span>
  );
}

/** One chart with its title and legend. The faults are shaded behind it, to connect them with their effects. */
export function ChartRow({ chart, run, axis, steps }: { chart: Chart; run: Run; axis: Axis; steps: Step[] }) {
  const maximum = Math.max(0, ...chart.series.flatMap(({ value }) => steps.map((step) => value(step) ?? 0)));
  const { ticks, height } = chart.scale(maximum);
  const y = (value: number) => Math.round(1_000 * (1 - height(value))) / 10;
  const grid = [
    ...ticks.map((tick) => `M0 ${y(tick)}H100`),
    ...ticksOf(axis).map((t) => `M${position(axis, t)} 0V100`),
  ];
  return (
    <>
      <div class="experiments-legend">
        <h3>{chart.title}</h3>
        {chart.series.map((series) => (
          <SeriesName key={series.name} series={series} />
        ))}
      </div>
      <svg class="experiments-chart" role="img" aria-label={`${chart.title}, at most ${chart.format(maximum)}`}>
        {ticks.map((tick) => (
          <text key={tick} x={-8} y={`${y(tick)}%`} text-anchor="end">
            {chart.format(tick)}
          </text>
        ))}
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
          {visibleFaults(run, axis).map(({ fault, left, width }) => (
            <rect
              key={`${fault.node} ${fault.from}`}
              class={`band ${FAULTS[fault.kind].tone}`}
              x={left}
              width={width}
              height={100}
            />
          ))}
          <path class="grid" d={grid.join("")} />
          {chart.series.map((series) => {
            const path = pathOf(series, steps, axis, y);
            return (
              <g key={series.name} style={{ "--tone": series.color }}>
                {series.shape === "area" && path && <path class="area" d={`${path}V100H0Z`} />}
                <path class={series.shape === "bars" ? "bars" : "line"} d={path} />
              </g>
            );
          })}
        </svg>
      </svg>
    </>
  );
}
