import assert from "node:assert/strict";
import { test } from "node:test";
import { isSelect } from "./statements.ts";

test("isSelect skips comments, and is false if a comment could hide a write", () => {
  for (const read of ["select * from t", " -- note\nSELECT 1", "/* a */ /* b */\nSELECT 1"]) assert.ok(isSelect(read));
  const writes = [
    "DELETE FROM t -- SELECT",
    "-- SELECT\nDELETE FROM t",
    "--\rSELECT\nDELETE FROM t",
    "/* SELECT */ DELETE FROM t",
    "/*/ SELECT */ DELETE FROM t",
    "/* /* */ SELECT */ DELETE FROM t",
    "FROM t WHERE k = 1 SET a = 2",
  ];
  for (const write of writes) assert.ok(!isSelect(write), write);
});
