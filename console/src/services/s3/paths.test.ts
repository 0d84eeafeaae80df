import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { folderLinks, resourcePath } from "./paths.ts";

test("resourcePath either throws or names the same key after a browser has parsed it", () => {
  const key = fc.string({ unit: fc.constantFrom(..."./\\%2e?# +ä\t"), minLength: 1, maxLength: 8 });
  fc.assert(
    fc.property(key, (key) => {
      if (/(^|\/)\.\.?(\/|$)/.test(key)) return assert.throws(() => resourcePath("photos", key));
      assert.equal(decodeURIComponent(new URL(resourcePath("photos", key), "http://node").pathname), `/photos/${key}`);
    }),
    { numRuns: 2_000 },
  );
});

test("resourcePath throws for an empty key, which would name the bucket", () => {
  assert.throws(() => resourcePath("photos", ""));
});

test("folderLinks has a link for each folder, also for one without a name", () => {
  assert.deepEqual(folderLinks("photos", "a b//"), [
    ["/buckets/photos/objects", "photos"],
    ["/buckets/photos/objects?prefix=a%20b%2F", "a b"],
    ["/buckets/photos/objects?prefix=a%20b%2F%2F", "(no name)"],
  ]);
});
