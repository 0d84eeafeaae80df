// The timeline's time axis. Positions are percentages of its width, so the drawing fits any width without a script.

import type { Run, Sample } from "../run.ts";

const RECENT_SECONDS = 120;
/** The axis of a run that has just started is this long, so that its scale does not change every second. */
const SPAN_MIN_SECONDS = 60;
export const STEPS_MAX = 240;
const TICKS_MAX = 6;
const TICK_SECONDS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800];

export type Range = "recent" | "all";

export interface Axis {
  from: number;
  to: number;
  /** The number of seconds that are drawn as one value. */
  step: number;
}

/** The worst value of each statistic from `from` up to `to`, for each region. */
export interface Step {
  from: number;
  to: number;
  regions: Sample[];
}

export function axisOf(run: Pick<Run, "now" | "verdict">, range: Range): Axis {
  const to = Math.max(run.now, run.verdict ? 1 : SPAN_MIN_SECONDS);
  const from = range === "all" ? 0 : Math.max(0, Math.floor(to) - RECENT_SECONDS);
  return { from, to, step: Math.ceil((to - from) / STEPS_MAX) };
}

/** Returns the position of a time, from 0 to 100. */
export function position({ from, to }: Axis, time: number): number {
  return Math.round(Math.min(Math.max((time - from) / (to - from), 0), 1) * 10_000) / 100;
}

export function ticksOf({ from, to }: Axis): number[] {
  const interval = TICK_SECONDS.find((seconds) => (to - from) / seconds < TICKS_MAX) ?? 3_600;
  const first = Math.ceil(from / interval);
  return Array.from({ length: Math.floor(to / interval) - first + 1 }, (_, index) => (first + index) * interval);
}

/** An average would hide a short outage in a long run, so this keeps the fewest orders and the maxima of the rest. */
function worst(left: Sample, right = left): Sample {
  return {
    orders: Math.min(left.orders, right.orders),
    errors: Math.max(left.errors, right.errors),
    retries: Math.max(left.retries, right.retries),
    medianMs: Math.max(left.medianMs, right.medianMs),
    slowestMs: Math.max(left.slowestMs, right.slowestMs),
    lagMs: Math.max(left.lagMs, right.lagMs),
  };
}

/** Aggregates the seconds on the axis into at most `STEPS_MAX` steps. */
export function stepsOf(seconds: Run["seconds"], axis: Axis): Step[] {
  const steps: Step[] = [];
  for (const { second, regions } of seconds.slice(axis.from)) {
    const last = steps.at(-1);
    if (last && second < last.from + axis.step) {
      last.to = second + 1;
      last.regions = last.regions.map((sample, index) => worst(sample, regions[index]));
    } else {
      steps.push({ from: second, to: second + 1, regions });
    }
  }
  return steps;
}
