import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { axisOf, STEPS_MAX, stepsOf, ticksOf } from "./axis.ts";

const NORMAL = { orders: 50, errors: 0, retries: 0, medianMs: 5, slowestMs: 9, lagMs: 20 };
const OUTAGE = { orders: 0, errors: 1, retries: 7, medianMs: 900, slowestMs: 4_000, lagMs: 3_000 };

test("stepsOf bounds a run of any length and keeps its one bad second", async () => {
  const property = fc.property(fc.integer({ min: 1, max: 7_300 }), fc.nat(), (length, choice) => {
    const bad = choice % length;
    const seconds = Array.from({ length }, (_, second) => ({ second, regions: [second === bad ? OUTAGE : NORMAL] }));
    const steps = stepsOf(seconds, axisOf({ now: length + 0.5, verdict: null }, "all"));
    assert.ok(steps.length <= STEPS_MAX);
    assert.equal(steps.at(-1)?.to, length);
    for (const { from, to, regions } of steps) assert.deepEqual(regions, [from <= bad && bad < to ? OUTAGE : NORMAL]);
  });
  await fc.assert(property);
});

test("axisOf shows single seconds of the last two minutes in the recent range", () => {
  const axis = axisOf({ now: 1_000.5, verdict: null }, "recent");
  assert.deepEqual(axis, { from: 880, to: 1_000.5, step: 1 });
  assert.deepEqual(ticksOf(axis), [900, 930, 960, 990]);
});
