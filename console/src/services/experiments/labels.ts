// The names and colours that the controls, the timeline and the report share.

import type { Fault, RunEvent } from "./run.ts";

/** `tone` is a class that sets --tone and --tone-soft. */
export const FAULTS = {
  killed: { label: "Killed", tone: "danger" },
  paused: { label: "Paused", tone: "warning" },
  isolated: { label: "Isolated", tone: "info" },
  slow: { label: "Slow", tone: "warning" },
  cut: { label: "Cut", tone: "danger" },
} as const;

export const EVENT_TONES: Partial<Record<RunEvent["kind"], "danger" | "success" | "info" | "warning">> = {
  fault: "danger",
  heal: "success",
  election: "info",
  health: "warning",
  error: "danger",
};

export function targetName(node: Fault["node"]): string {
  return node === null ? "Link" : `Node ${node}`;
}

/** Formats seconds since the start of the run: 65.7 → "1:05", 3725 → "1:02:05". */
export function elapsed(seconds: number): string {
  return new Date(seconds * 1_000)
    .toISOString()
    .slice(11, 19)
    .replace(/^00:0?|^0/, "");
}

/** Capitalizes one of the demo's messages, which start in lowercase. */
export function sentence(message: string): string {
  return message.charAt(0).toUpperCase() + message.slice(1);
}
