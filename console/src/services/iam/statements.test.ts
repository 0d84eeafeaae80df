import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { policyWarnings, statementAt, statementSpans } from "./statements.ts";

const KEY = "dynamodb:LeadingKeys";
const TENANT = { "ForAllValues:StringEquals": { [KEY]: ["ada"] } };

function warnings(Condition: object, more: object = { Action: "dynamodb:*" }): string {
  const found = policyWarnings(JSON.stringify({ Statement: { Effect: "Allow", Condition, ...more } }));
  return found.map(({ text }) => text).join("\n");
}

test("an Allow with ForAllValues has a warning unless another test requires the key", () => {
  assert.match(warnings(TENANT), /such as a Scan of the whole table/);
  assert.match(warnings(TENANT, { Action: ["dynamodb:Get*", "dynamodb:Quer?"] }), /if that action were added/);
  assert.match(warnings(TENANT, { NotAction: "dynamodb:Put*" }), /such as a Scan of the whole table/);
  for (const other of [{ Null: { [KEY]: "true" } }, { Null: { other: "false" } }, { StringNotLike: { [KEY]: "a" } }]) {
    assert.match(warnings({ ...TENANT, ...other }), /ForAllValues/);
  }
  for (const other of [{ Null: { [KEY.toLowerCase()]: false } }, { "ForAnyValue:StringLike": { [KEY]: "*" } }]) {
    assert.equal(warnings({ ...TENANT, ...other }), "");
  }
  assert.equal(warnings(TENANT, { Effect: "Deny", Action: "*" }), "");
});

test("a condition on Attributes has a warning for reads without Select and for writes without ReturnValues", () => {
  const condition = { "ForAnyValue:StringEquals": { "dynamodb:Attributes": "id" } };
  assert.match(warnings(condition, { Action: "dynamodb:GetItem" }), /^.*dynamodb:Select.*$/);
  assert.match(warnings(condition, { Action: "dynamodb:PutItem" }), /^.*dynamodb:ReturnValues.*$/);
});

test("policyWarnings accepts any draft from the editor", async () => {
  const statement = fc.record({ Effect: fc.constant("Allow"), Action: fc.jsonValue(), Condition: fc.jsonValue() });
  const drafts = fc.oneof(
    fc.string(),
    fc.json(),
    statement.map((Statement) => JSON.stringify({ Statement })),
  );
  await fc.assert(fc.property(drafts, (draft) => Array.isArray(policyWarnings(draft))));
});

test("statements are found by line and column despite braces in strings and wide characters", () => {
  const text = '{\r\n"Id": "😀\\"{", "Statement": [{"Condition": {}}, {"Sid": "}"}]}';
  assert.deepEqual(
    statementSpans(text).map((span) => text.slice(...span)),
    ['{"Condition": {}}', '{"Sid": "}"}'],
  );
  assert.deepEqual(
    [29, 48, 30].map((column) => statementAt(text, { line: 2, column })),
    [0, 1, -1],
  );
});
