import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import type { AttributeValue } from "../../../../api/types.ts";
import { typeOf, type ValueType } from "../../../../ui/values.ts";
import { TYPE_NAMES } from "../scalars.ts";
import { newDraft, toDraft, toItem, withType } from "./draft.ts";

const VALUES: AttributeValue[] = [
  { M: { number: { N: "1" }, map: { M: { flag: { BOOL: true } } }, set: { NS: ["2"] } } },
  { L: [{ NULL: true }, { L: [{ B: "AA==" }] }] },
  { L: [] },
  { M: {} },
  { NS: ["1", "2"] },
  { S: "text" },
  { BOOL: true },
];

test("changing a value's type any number of times and then back restores the value", async () => {
  const types = fc.array(fc.constantFrom(...(Object.keys(TYPE_NAMES) as ValueType[])));
  const property = fc.property(fc.constantFrom(...VALUES), types, (value, types) => {
    const draft = [...types, typeOf(value)].reduce(withType, toDraft(value, "a"));
    assert.deepEqual(toItem(newDraft("M", { children: [draft] })), { a: value });
  });
  await fc.assert(property, { numRuns: 1_000 });
});
