import assert from "node:assert/strict";
import { test } from "node:test";
import type { Item } from "../../api/types.ts";
import { diff } from "./diff.ts";

const changes = (old: Item, next: Item) => diff(old, next).map(({ path, change }) => [path.join("."), change]);

test("diff ignores the order of sets and maps, but not of lists", () => {
  const [a, b] = [{ S: "a" }, { S: "b" }];
  const old = { list: { L: [a, b] }, map: { M: { a, b } }, set: { SS: ["a", "b"] } };
  const next = { list: { L: [b, a] }, map: { M: { b, a } }, set: { SS: ["b", "a"] } };
  assert.deepEqual(changes(old, next), [
    ["list", "changed"],
    ["map", undefined],
    ["set", undefined],
  ]);
});

test("diff finds changed types and members of maps, whatever their names", () => {
  const old = JSON.parse('{"m": {"M": {"__proto__": {"S": "1"}}}, "n": {"S": "1"}}');
  const next = JSON.parse('{"m": {"M": {"constructor": {"S": "1"}}}, "n": {"N": "1"}}');
  assert.deepEqual(changes(old, next), [
    ["m.__proto__", "removed"],
    ["m.constructor", "added"],
    ["n", "changed"],
  ]);
});
