import assert from "node:assert/strict";
import { test } from "node:test";
import { snippet } from "./snippets.ts";

const TARGET = { endpoint: "http://localhost:8000", region: "us-east-1" };
const TEXT = "a\u007fb\u0080c\u009fd";

for (const language of ["cli", "python", "javascript"] as const) {
  test(`a ${language} snippet escapes DEL and C1 characters in names, values and plain strings`, () => {
    for (const request of [{ Item: { [TEXT]: { S: TEXT } } }, { Statement: TEXT }]) {
      const code = snippet(language, "PutItem", request, TARGET);
      assert.doesNotMatch(code, /[^\n -~]/);
      assert.ok(code.includes(String.raw`"a\u007fb\u0080c\u009fd"`));
    }
  });
}
