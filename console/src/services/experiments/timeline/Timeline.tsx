import "./timeline.css";
import { duration } from "../../../ui/format.ts";
import { elapsed } from "../labels.ts";
import type { Run } from "../run.ts";
import { axisOf, position, type Range, stepsOf, ticksOf } from "./axis.ts";
import { ChartRow } from "./ChartRow.tsx";
import { Crosshair } from "./Crosshair.tsx";
import { chartsOf } from "./charts.ts";
import { Lanes } from "./Lanes.tsx";

/** Draws faults, events, orders and latency on one time axis. Only the crosshair needs a script. */
export function Timeline({ run, range, hasCrosshair }: { run: Run; range: Range; hasCrosshair?: boolean }) {
  const axis = axisOf(run, range);
  const [steps, charts] = [stepsOf(run.seconds, axis), chartsOf(run.regions)];
  return (
    <>
      <div class="experiments-timeline">
        {run.verdict && (
          <div class={`experiments-end ${run.verdict.passed ? "success" : "danger"}`}>
            {run.verdict.passed ? "Check passed" : "Check failed"}
          </div>
        )}
        <Lanes {...{ run, axis }} />
        {charts.map((chart) => (
          <ChartRow key={chart.title} {...{ chart, run, axis, steps }} />
        ))}
        <svg class="experiments-axis" aria-hidden="true">
          {ticksOf(axis).map((tick) => (
            <text key={tick} x={`${position(axis, tick)}%`} y={13} text-anchor="middle">
              {elapsed(tick)}
            </text>
          ))}
        </svg>
        {hasCrosshair && <Crosshair key={run.startedMs} {...{ run, axis, steps, charts }} />}
      </div>
      {axis.step > 1 && (
        <small class="muted">Each step of the charts shows the worst values in {duration(axis.step * 1_000)}.</small>
      )}
    </>
  );
}
