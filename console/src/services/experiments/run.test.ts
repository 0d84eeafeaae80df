import assert from "node:assert/strict";
import { test } from "node:test";
import { elapsed } from "./labels.ts";
import { type Cursor, loadRun, type Run } from "./run.ts";

/** Returns a run with one event for each second. */
function runOf(run: number, startedMs: number, length: number): Run {
  const numbers = [...Array(length).keys()];
  const seconds = numbers.map((second) => ({ second, regions: [] }));
  const events = numbers.map((id) => ({ id, at: id, kind: "info", message: "" }));
  return { run, startedMs, seconds, events } as unknown as Run;
}

/** Answers as the demo does, and records the number of seconds in each reply. */
function demo(current: Run, sizes: number[] = []) {
  return async (cursor: Cursor): Promise<Run> => {
    const { fromSecond, fromEvent } = cursor.run === current.run ? cursor : ({} as Cursor);
    const reply = { ...current, seconds: current.seconds.slice(fromSecond), events: current.events.slice(fromEvent) };
    sizes.push(reply.seconds.length);
    return reply;
  };
}

test("loadRun requests only the new part of the same run and appends it", async () => {
  const [current, sizes] = [runOf(1, 100, 5), [] as number[]];
  assert.deepEqual(await loadRun(demo(current, sizes), runOf(1, 100, 3)), current);
  assert.deepEqual(sizes, [2]);
});

test("loadRun drops the previous data after a new run or a new demo has started", async () => {
  for (const current of [runOf(2, 200, 5), runOf(1, 200, 5), runOf(1, 200, 2)]) {
    assert.deepEqual(await loadRun(demo(current), runOf(1, 100, 3)), current);
  }
});

test("loadRun keeps only the latest 5,000 events", async () => {
  const { events } = await loadRun(demo(runOf(1, 100, 5_010)), runOf(1, 100, 4_990));
  assert.deepEqual([events.length, events[0]?.id], [5_000, 10]);
});

test("elapsed shows hours only if there are any", () => {
  assert.deepEqual([0, 65.7, 600, 3_725].map(elapsed), ["0:00", "1:05", "10:00", "1:02:05"]);
});
