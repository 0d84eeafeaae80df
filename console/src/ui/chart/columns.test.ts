import assert from "node:assert/strict";
import { test } from "node:test";
import { isolatedIndexes, toColumns } from "./columns.ts";

test("toColumns leaves gaps for missing intervals and missing values, but not for zeros", () => {
  assert.deepEqual(toColumns([5, 10, 25, 30], [[0, 1, 2, undefined]], 5), [
    [5, 10, 15, 25, 30],
    [0, 1, null, 2, null],
  ]);
});

test("isolatedIndexes returns the values between gaps", () => {
  assert.deepEqual(isolatedIndexes([0, null, 1, 2, null, 3]), [0, 5]);
});
