// The timeline's charts: their series and vertical scales.

import { count, duration } from "../../../ui/format.ts";
import { type Region, sum } from "../run.ts";
import type { Step } from "./axis.ts";

const ORDERS_TOP_MIN = 60;
const LOG_TOP_MIN_MS = 30_000;
const LOG_TICKS_MS = [10, 100, 1_000, 10_000, 60_000, 600_000, 3_600_000];

export interface Series {
  name: string;
  color: string;
  shape: "area" | "line" | "bars";
  /** Returns undefined if nothing was measured. */
  value: (step: Step) => number | undefined;
}

export interface Chart {
  title: string;
  series: Series[];
  format: (value: number) => string;
  scale: (maximum: number) => Scale;
}

interface Scale {
  ticks: number[];
  /** Returns the height of a value, from 0 to 1. */
  height: (value: number) => number;
}

function linearScale(maximum: number): Scale {
  const top = Math.max(ORDERS_TOP_MIN, maximum * 1.05);
  const interval = 25 * Math.ceil(top / 100);
  return { ticks: [0, 1, 2, 3].map((n) => n * interval).filter((tick) => tick < top), height: (value) => value / top };
}

function logScale(maximumMs: number): Scale {
  const top = Math.max(LOG_TOP_MIN_MS, maximumMs * 1.5);
  return { ticks: LOG_TICKS_MS.filter((ms) => ms < top), height: (ms) => Math.log(Math.max(ms, 1)) / Math.log(top) };
}

export function chartsOf(regions: [Region, ...Region[]]): Chart[] {
  const hasLink = regions.length > 1;
  const regionColor = (index: number) => (index === 0 ? "var(--series-1)" : "var(--series-3)");
  const total = (name: string, color: string, key: "retries" | "errors"): Series => {
    return { name, color, shape: "bars", value: (step) => sum(step.regions, (sample) => sample[key]) };
  };
  const delay = (name: string, color: string, index: number, key: "medianMs" | "slowestMs" | "lagMs"): Series => {
    return { name, color, shape: "line", value: (step) => step.regions[index]?.[key] || undefined };
  };
  const orders = regions.map(
    ({ name }, index): Series => ({
      name: hasLink ? name : "Acknowledged",
      color: regionColor(index),
      shape: index === 0 ? "area" : "line",
      value: (step) => step.regions[index]?.orders,
    }),
  );
  const charts: Chart[] = [
    {
      title: "Orders per second",
      series: [...orders, total("Retries", "var(--series-2)", "retries"), total("Errors", "var(--danger)", "errors")],
      format: count,
      scale: linearScale,
    },
    {
      title: hasLink ? `Latency in ${regions[0].name}` : "Latency",
      series: [delay("Median", regionColor(0), 0, "medianMs"), delay("Slowest", "var(--series-4)", 0, "slowestMs")],
      format: duration,
      scale: logScale,
    },
  ];
  if (hasLink) {
    const series = regions.map(({ name }, index) => delay(`From ${name}`, regionColor(index), index, "lagMs"));
    charts.push({ title: "Replication lag", series, format: duration, scale: logScale });
  }
  return charts;
}
