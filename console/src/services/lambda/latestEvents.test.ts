import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { findLatest, type LogEvent, type Search } from "./latestEvents.ts";

const DAY_MS = 86_400_000;

function logOf(times: number[]): LogEvent[] {
  const sorted = times.toSorted((left, right) => left - right);
  return sorted.map((timestamp, index) => ({ timestamp, eventId: String(index), logStreamName: "", message: "" }));
}

function searchIn(log: LogEvent[], limit: number): Search {
  return async (start, end, token = "0") => {
    const found = log.slice(Number(token)).filter(({ timestamp }) => timestamp >= start && timestamp <= end);
    return { events: found.slice(0, limit), nextToken: found[limit]?.eventId };
  };
}

test("findLatest returns the end of any log without gaps, and reports the events that it omits", async () => {
  const time = fc.oneof(fc.nat(3), fc.nat(1_000), fc.nat(DAY_MS));
  const property = fc.asyncProperty(fc.array(time, { maxLength: 80, size: "max" }), async (times) => {
    const log = logOf(times);
    const { events, omittedUntil } = await findLatest(searchIn(log, 10), 0, DAY_MS, 10);
    const omitted = log.slice(0, log.length - events.length);
    assert.deepEqual([...omitted, ...events], log);
    assert.ok(omitted.every(({ timestamp }) => timestamp <= (omittedUntil ?? -1)));
  });
  await fc.assert(property, { numRuns: 1_000 });
});

test("findLatest reads little of a long log, whether it ends now or days ago", async () => {
  const log = logOf(Array.from({ length: 100_000 }, (_, index) => index * 5));
  for (const [now, requestsMax] of [
    [500_000, 6],
    [10 * DAY_MS, 30],
  ] as const) {
    const { events, requests } = await findLatest(searchIn(log, 500), 0, now, 500);
    assert.deepEqual(events, log.slice(-500));
    assert.ok(requests <= requestsMax, `${requests} requests`);
  }
});
