// Derives summaries from the demo's events. The messages are those of node/cli/src/demo/watch.rs.

import { count, counted } from "../../ui/format.ts";
import { EVENT_TONES } from "./labels.ts";
import type { Run, RunEvent } from "./run.ts";

const ELECTION = /^node (\d+) became the leader of ([\d,]+) /;

const isTakeover = ({ message }: RunEvent) => message.endsWith("now lead all partitions");

export function toneOf(event: RunEvent) {
  return isTakeover(event) || event.message.endsWith("is healthy again") ? "success" : EVENT_TONES[event.kind];
}

/** Returns the latest fault of a node, and the seconds until the others led all partitions, if they did. */
export function latestTakeover({ faults, events }: Pick<Run, "faults" | "events">) {
  const fault = faults.findLast(({ node }) => node !== null);
  if (!fault) return undefined;
  const event = events.find((one) => one.at >= fault.from && one.at <= (fault.until ?? one.at) && isTakeover(one));
  return event && { fault, seconds: event.at - fault.from };
}

function describeElections(partitions: Map<string, number>): string {
  const parts = [...partitions].map(([node, led], position) =>
    position === 0 ? `node ${node} became the leader of ${counted(led, "partition")}` : `node ${node} of ${count(led)}`,
  );
  return parts.join(", ");
}

/** Merges the elections of each second into the first of them. */
export function mergeElections(events: RunEvent[]): RunEvent[] {
  const merged: RunEvent[] = [];
  let group: { event: RunEvent; partitions: Map<string, number> } | undefined;
  for (const event of events) {
    const [, node, led] = ELECTION.exec(event.message) ?? [];
    if (!node || !led) {
      merged.push(event);
      continue;
    }
    if (!group || Math.floor(group.event.at) !== Math.floor(event.at)) {
      group = { event: { ...event }, partitions: new Map() };
      merged.push(group.event);
    }
    group.partitions.set(node, (group.partitions.get(node) ?? 0) + Number(led.replaceAll(",", "")));
    group.event.message = describeElections(group.partitions);
  }
  return merged;
}
