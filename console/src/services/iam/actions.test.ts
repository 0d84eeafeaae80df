import assert from "node:assert/strict";
import { test } from "node:test";
import { actionNotes } from "./actions.ts";

test("only actions that reach items without naming them get a note", () => {
  for (const action of ["dynamodb:getrecords", "dynamodb:RestoreTableFromBackup", "stator:Tail"]) {
    assert.equal(actionNotes(action).length, 1, action);
  }
  assert.deepEqual(actionNotes("dynamodb:GetItem"), []);
});
