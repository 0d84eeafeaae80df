import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import type { AttributeValue, Item } from "../../../../api/types.ts";
import { normalize, scalarError } from "../scalars.ts";
import { changesBetween } from "../writes.ts";
import { firstError, toDraft, toItem } from "./draft.ts";
import { formatJson, type JsonFormat, parseJson } from "./json.ts";

const text = fc.oneof(fc.string({ unit: "binary" }), fc.constantFrom("__proto__", "constructor", "S", '"\\\r\n]}'));
const number = fc
  .tuple(fc.bigInt(1n - 10n ** 38n, 10n ** 38n - 1n), fc.integer({ min: -130, max: 88 }))
  .map(([digits, exponent]) => normalize("N", `${digits}e${exponent}`));
const binary = fc.uint8Array().map((bytes) => Buffer.from(bytes).toString("base64"));
const set = (member: fc.Arbitrary<string>) => fc.uniqueArray(member, { minLength: 1 });
const tagged = (type: string, content: fc.Arbitrary<unknown>) =>
  content.map((value) => ({ [type]: value }) as AttributeValue);

function items(format: JsonFormat): fc.Arbitrary<Item> {
  const leaves = [
    tagged("S", text),
    tagged("N", number),
    tagged("BOOL", fc.boolean()),
    tagged("NULL", fc.constant(true)),
  ];
  if (format === "dynamodb") {
    leaves.push(tagged("B", binary), tagged("SS", set(text)), tagged("NS", set(number)), tagged("BS", set(binary)));
  }
  return fc.letrec<{ value: AttributeValue; item: Item }>((tie) => ({
    value: fc.oneof({ maxDepth: 3 }, ...leaves, tagged("L", fc.array(tie("value"))), tagged("M", tie("item"))),
    item: fc.array(fc.tuple(text, tie("value"))).map(Object.fromEntries),
  })).item;
}

for (const format of ["dynamodb", "plain"] as const) {
  test(`formatting and parsing any item as ${format} JSON returns the same item`, async () => {
    await fc.assert(
      fc.property(items(format), (item) => {
        const parsed = parseJson(formatJson(toDraft({ M: item }), format), format);
        assert.equal(firstError(parsed), undefined);
        assert.deepEqual(toItem(parsed), item);
        assert.equal(changesBetween(item, toItem(parsed)).size, 0);
      }),
    );
  });
}

test("formatting a set or a binary as plain JSON fails with the attribute's path", () => {
  const format = (item: Item) => () => formatJson(toDraft({ M: item }), "plain");
  assert.throws(format({ a: { M: { b: { SS: ["x"] } } } }), /a\.b is a string set/);
  assert.throws(format({ a: { L: [{ B: "" }] } }), /a\[0\] is a binary/);
});

test("parsing duplicate names, duplicate members or untyped values reports them", () => {
  assert.match(firstError(parseJson('{"a": 1, "a": 2}', "plain")) ?? "", /used twice/);
  assert.match(firstError(parseJson('{"a": {"NS": ["1", "1.0"]}}', "dynamodb")) ?? "", /in the set twice/);
  for (const value of ["1", "{}", '{"S": 1}', '{"NULL": false}', '{"S": "", "N": "1"}', '{"constructor": {}}']) {
    assert.throws(() => parseJson(`{"a": ${value}}`, "dynamodb"), /a: Write the value with its type/);
  }
});

test("numbers are normalized without rounding, and rejected outside DynamoDB's range", () => {
  const spellings = { "+1.50e1": "15", "-0.0": "0", ".5": "0.5", "007.": "7", "12e-4": "0.0012", "1E3": "1000" };
  for (const [spelling, normal] of Object.entries(spellings)) assert.equal(normalize("N", spelling), normal);
  for (const valid of ["9".repeat(38), "9.9e125", "1e-130"]) assert.equal(scalarError("N", valid), undefined);
  for (const invalid of ["", ".", "1e", "0x1", "9".repeat(39), "1e126", "1e-131"]) assert.ok(scalarError("N", invalid));
});
