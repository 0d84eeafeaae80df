// Shows the waiting deliveries of a topic, bus or bucket.

import { count } from "../../ui/format.ts";
import type { Column } from "../../ui/layout.tsx";
import { age } from "./common.tsx";
import { detail, type Row } from "./PagedList.tsx";

export const BACKLOG_POLL_MS = 3_000;

export interface Backlog {
  /** The waiting deliveries. A message counts once for each subscription or target that has not received it. */
  undelivered: number;
  /** It is absent if no delivery is waiting. */
  oldestAgeSeconds?: number;
}

const FIELDS: [string, (backlog: Backlog) => string][] = [
  ["Waiting deliveries", ({ undelivered }) => count(undelivered)],
  ["Oldest message", ({ oldestAgeSeconds }) => age(oldestAgeSeconds)],
];

export const BACKLOG_COLUMNS = FIELDS.map(
  ([title, format]): Column<Row<unknown, Backlog>> => ({ title, kind: "number", cell: detail(format) }),
);

/** Returns the depth and the age as entries of `Properties`. */
export function backlogEntries(backlog: Backlog): [string, string][] {
  return FIELDS.map(([title, format]) => [title, format(backlog)]);
}
