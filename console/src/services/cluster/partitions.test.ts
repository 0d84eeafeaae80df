import assert from "node:assert/strict";
import { test } from "node:test";
import { finishedChanges, formatFractions, tokenFractions } from "./partitions.ts";

function partition(id: bigint, firstToken: bigint, lastToken: bigint, voters = [1n, 2n, 3n], tableId = 1n) {
  return { id, tableId, table: "orders", firstToken, lastToken, voters };
}

const [whole, left, right] = [partition(1n, 0n, 99n), partition(2n, 0n, 49n), partition(3n, 50n, 99n)];

function changes(before: (typeof whole)[], after: typeof before) {
  return finishedChanges(before, after, [], 0).map((one) => `${one.kind} ${one.sources} > ${one.successors}`);
}

test("finishedChanges finds splits, merges and moves", () => {
  assert.deepEqual(changes([whole], [left, right]), ["split 1 > 2,3"]);
  assert.deepEqual(changes([left, right], [whole]), ["merge 2,3 > 1"]);
  assert.deepEqual(changes([whole], [{ ...whole, voters: [1n, 2n, 4n] }]), ["move 1 > 1"]);
});

test("finishedChanges ignores partitions that enter or leave the page, and other tables", () => {
  assert.deepEqual(changes([left], [right]), []);
  assert.deepEqual(changes([whole], [whole, { ...left, tableId: 2n }]), []);
});

test("finishedChanges keeps a change for 30 seconds", () => {
  const earlier = finishedChanges([whole], [left, right], [], 0);
  assert.deepEqual(finishedChanges([], [], earlier, 29_000), earlier);
  assert.deepEqual(finishedChanges([], [], earlier, 30_000), []);
});

test("tokenFractions includes the last token", () => {
  assert.equal(formatFractions(tokenFractions({ firstToken: 2n ** 62n, lastToken: 2n ** 64n - 1n })), "25–100%");
});
