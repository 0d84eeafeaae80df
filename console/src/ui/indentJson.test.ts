import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { indentJson } from "./indentJson.ts";

test("indentJson indents any value as JSON.stringify does", async () => {
  const property = fc.property(fc.jsonValue({ maxDepth: 5 }), (value) => {
    assert.equal(indentJson(JSON.stringify(value, null, 1)), JSON.stringify(value, null, 2));
  });
  await fc.assert(property);
});

test("indentJson keeps all digits, and text that is not JSON", () => {
  assert.equal(indentJson("[12345678901234567890123]"), "[\n  12345678901234567890123\n]");
  assert.equal(indentJson("a, {b"), "a, {b");
});
