import { hasCode } from "../../api/errors.ts";
import { jsonClient } from "../../api/request.ts";
import { now } from "../../api/session.ts";
import { type Resource, useResource } from "../../ui/hooks.ts";
import { findLatest, keepLast, type LatestEvents, type Search } from "./latestEvents.ts";

const EVENTS_MAX = 500;
/** The polling interval grows by this much for each request, so that a busy log is polled less often. */
const POLL_MS_PER_REQUEST = 3_000;
const POLL_MS_MAX = 20_000;
/** Each poll repeats this much of the previous one, because instances store their lines with a delay. */
const OVERLAP_MS = 10_000;
/** `now()` may be this far behind the node's clock. */
const CLOCK_ERROR_MS = 2_000;

const logs = jsonClient("logs", "Logs_20140328", "1.1");

export interface LogQuery {
  logGroupName: string;
  logStreamNames?: string[];
  filterPattern?: string;
  /** The length of the time range. By default, it starts at the oldest event. */
  rangeMs?: number;
  /** The inclusive end of the time range. By default, it is the current time. */
  until?: number;
}

type Log = LatestEvents & { to: number };

async function load(query: LogQuery, signal: AbortSignal, previous?: Log): Promise<Log> {
  const { rangeMs, until, ...request } = query;
  const search: Search = async (startTime, endTime, nextToken) => {
    try {
      const range = { startTime, endTime, nextToken, limit: EVENTS_MAX };
      return await logs("FilterLogEvents", { ...request, ...range }, { signal });
    } catch (error) {
      // The first call of a function creates its log group.
      if (hasCode(error, "ResourceNotFoundException")) return { events: [] };
      throw error;
    }
  };
  const to = until ?? now() + CLOCK_ERROR_MS;
  const first = rangeMs === undefined ? 0 : to - rangeMs;
  const from = Math.max(0, first, previous ? Math.min(previous.to, to) - OVERLAP_MS : 0);
  const found = await findLatest(search, from, to, EVENTS_MAX);
  if (!previous || found.omittedUntil !== undefined) return { ...found, to };
  const events = [...previous.events.filter(({ timestamp }) => timestamp < from), ...found.events];
  return { ...keepLast({ ...found, events, omittedUntil: previous.omittedUntil }, EVENTS_MAX), to };
}

/** Loads the latest 500 matching events. While `isFollowing`, it adds new events as they are logged. */
export function useLog(query: LogQuery, isFollowing: boolean): Resource<LatestEvents> {
  return useResource<Log>(
    JSON.stringify(query),
    (signal, previous) => load(query, signal, previous),
    ({ requests }) => (isFollowing ? Math.min(requests * POLL_MS_PER_REQUEST, POLL_MS_MAX) : undefined),
  );
}
