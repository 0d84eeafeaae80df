import assert from "node:assert/strict";
import { test } from "node:test";
import { extendHistory, recentSamples } from "./history.ts";

function history(nowMs: number, endsMs: number[], unresponsiveNodes: bigint[] = [], count = 1) {
  const samples = endsMs.map((endMs) => ({ endMs: BigInt(endMs), count }));
  return { intervalMs: 5_000n, nowMs: BigInt(nowMs), samples, unresponsiveNodes };
}

/** Returns the `afterMs` of each request and the ends of the samples, if the nodes have the samples of `current`. */
async function extend(previous: ReturnType<typeof history>, current: typeof previous) {
  const requests: number[] = [];
  const { samples } = await extendHistory(
    async (afterMs) => {
      requests.push(Number(afterMs));
      return { ...current, samples: current.samples.filter(({ endMs }) => endMs > afterMs) };
    },
    ({ count }) => count,
    previous,
  );
  return [requests, samples.map(({ endMs }) => Number(endMs))];
}

test("extendHistory requests only newer samples and drops those older than an hour", async () => {
  const extended = await extend(history(13_000, [5_000, 10_000]), history(3_608_000, [10_000, 3_605_000]));
  assert.deepEqual(extended, [[10_000], [10_000, 3_605_000]]);
});

test("extendHistory requests everything after the clock goes back", async () => {
  const extended = await extend(history(23_000, [20_000]), history(18_000, [5_000, 15_000]));
  assert.deepEqual(extended, [
    [20_000, 0],
    [5_000, 15_000],
  ]);
});

test("extendHistory gains the counts of a node that responds again, and keeps those of one that restarted", async () => {
  const previous = history(13_000, [5_000, 10_000], [2n], 5);
  for (const [reported, expected] of [
    [8, [8, 8, 8]],
    [3, [5, 5, 3]],
  ] as const) {
    const current = history(18_000, [5_000, 10_000, 15_000], [], reported);
    const { samples } = await extendHistory(
      async () => current,
      ({ count }) => count,
      previous,
    );
    assert.deepEqual(
      samples.map(({ count }) => count),
      expected,
    );
  }
});

test("recentSamples ends at the last reported interval and shortens the range to the history", () => {
  const range = (endsMs: number[]) => recentSamples(history(1_002_000, endsMs), 300_000).rangeMs;
  assert.deepEqual(range([5_000]), [695_000, 995_000]);
  assert.deepEqual(range([900_000]), [895_000, 995_000]);
  assert.deepEqual(range([995_000]), [935_000, 995_000]);
});
