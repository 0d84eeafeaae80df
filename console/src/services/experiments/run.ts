// The reply of the demo's `state` call (docs/guides/demo.md). Times are seconds since the run started.

/** The demo keeps the same number. */
const EVENTS_MAX = 5_000;

export type NodeFault = "killed" | "paused" | "isolated";
export type LinkFault = "slow" | "cut";

export interface DemoNode {
  id: number;
  fault: NodeFault | null;
  alive: boolean;
  joining: boolean;
  replicas: number;
  leaders: number;
}

interface OrderStats {
  orders: number;
  errors: number;
  retries: number;
  slowestMs: number;
  /** The delay until the region's writes are visible in the other region. */
  lagMs: number;
}

/** One region's statistics for one second. A latency is 0 if there was no order to measure. */
export interface Sample extends OrderStats {
  medianMs: number;
}

/** A region's current state, and its totals for the run. */
export interface Region extends OrderStats {
  name: string;
  health: "healthy" | "degraded" | "unavailable" | "unknown";
  summary: string;
  nodes: DemoNode[];
  backlog: number;
  conflicts: number;
}

export interface RunEvent {
  id: number;
  at: number;
  kind: "fault" | "heal" | "election" | "health" | "node" | "error" | "info";
  message: string;
}

export interface Fault {
  kind: NodeFault | LinkFault;
  /** A node of the first region, or null for the link between the regions. */
  node: number | null;
  from: number;
  until: number | null;
}

export interface Run {
  run: number;
  startedMs: number;
  now: number;
  phase: "starting" | "running" | "checking" | "finished";
  linkFault: LinkFault | null;
  linkDelayMs: number;
  regions: [Region, ...Region[]];
  seconds: { second: number; regions: Sample[] }[];
  events: RunEvent[];
  faults: Fault[];
  verdict: { passed: boolean; text: string } | null;
}

export interface Cursor {
  run?: number;
  fromSecond?: number;
  fromEvent?: number;
}

/** Returns the whole current run, but requests only the seconds and events that `previous` lacks. */
export async function loadRun(fetchState: (cursor: Cursor) => Promise<Run>, previous?: Run): Promise<Run> {
  if (!previous) return fetchState({});
  const { run, startedMs, seconds, events } = previous;
  const reply = await fetchState({ run, fromSecond: seconds.length, fromEvent: (events.at(-1)?.id ?? -1) + 1 });
  if (reply.run !== run) return reply;
  // Another demo on the same address numbers its runs from 1 too.
  if (reply.startedMs !== startedMs) return fetchState({});
  return { ...reply, seconds: seconds.concat(reply.seconds), events: events.concat(reply.events).slice(-EVENTS_MAX) };
}

export function sum<T>(items: T[], value: (item: T) => number): number {
  return items.reduce((total, item) => total + value(item), 0);
}
