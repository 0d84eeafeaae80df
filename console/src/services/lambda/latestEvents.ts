// Finds the latest events of a log with FilterLogEvents, which reads only from older to newer events.

export interface LogEvent {
  eventId: string;
  logStreamName: string;
  /** In milliseconds since 1970, as are all times here. */
  timestamp: number;
  message: string;
}

/** Returns the first matching events from `start` to `end`, both inclusive, and a token if there may be more. */
export type Search = (
  start: number,
  end: number,
  nextToken?: string,
) => Promise<{ events: LogEvent[]; nextToken?: string }>;

export interface LatestEvents {
  /** Oldest first, without gaps. */
  events: LogEvent[];
  /** Set if earlier events of the range may have been left out. They are at or before this time. */
  omittedUntil?: number;
  requests: number;
}

const FIRST_WINDOW_MS = 10_000;
const WINDOW_GROWTH = 16;
const REQUESTS_MAX = 40;
/** One request can keep the node busy for 3 s if few events match. */
const SEARCH_MS_MAX = 10_000;

/** Keeps the last `limit` events. */
export function keepLast(found: LatestEvents, limit: number): LatestEvents {
  const omittedUntil = found.events.at(-limit - 1)?.timestamp ?? found.omittedUntil;
  return { ...found, events: found.events.slice(-limit), omittedUntil };
}

/**
 * Returns the last `limit` events from `from` to `to`. A short log takes one request.
 *
 * In a longer log, an unread range remains between the last full page and `end`. Growing windows are read backwards
 * from `end`. None is longer than half of that range, so a burst of events long ago is found by bisection.
 */
export async function findLatest(search: Search, from: number, to: number, limit: number): Promise<LatestEvents> {
  const deadline = performance.now() + SEARCH_MS_MAX;
  let older = { start: from, ...(await search(from, to)) };
  let newer: LogEvent[] = [];
  let [end, windowMs, requests] = [to, FIRST_WINDOW_MS, 1];
  for (; older.nextToken && newer.length < limit && requests < REQUESTS_MAX; requests++) {
    if (performance.now() > deadline) break;
    const reached = older.events.at(-1)?.timestamp ?? older.start;
    const pageMs = reached - (older.events.at(-limit) ?? older.events[0] ?? { timestamp: reached }).timestamp;
    if (end - reached <= pageMs) {
      // The rest probably fits into one page.
      const { events, nextToken } = await search(older.start, end, older.nextToken);
      older = { start: older.start, events: [...older.events, ...events], nextToken };
      continue;
    }
    const start = end - Math.min(windowMs, Math.floor((end - reached) / 2));
    const page = await search(start, end);
    if (page.nextToken) older = { start, ...page };
    else [newer, end, windowMs] = [[...page.events, ...newer], start - 1, windowMs * WINDOW_GROWTH];
  }
  if (older.nextToken) return keepLast({ events: newer, omittedUntil: end, requests }, limit);
  const omittedUntil = older.start > from ? older.start - 1 : undefined;
  return keepLast({ events: [...older.events, ...newer], omittedUntil, requests }, limit);
}
