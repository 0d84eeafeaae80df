import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import type { TableDescription } from "../../../api/types.ts";
import { capacityOf, capacityRequest, createTableRequest, indexName, NEW_INDEX, NEW_TABLE } from "./requests.ts";

test("the suggested index name is valid for any attribute names", async () => {
  const name = fc.string({ unit: "binary", minLength: 1, maxLength: 255, size: "max" });
  const key = fc.record({ name, type: fc.constant("S" as const) });
  await fc.assert(
    fc.property(key, key, (partitionKey, sortKey) => {
      assert.match(indexName({ ...NEW_INDEX, partitionKey, sortKey }), /^[a-zA-Z0-9_.-]{3,255}$/);
    }),
  );
});

test("CreateTable defines each key attribute once, with the type of its first use", () => {
  const request = createTableRequest({
    ...NEW_TABLE,
    partitionKey: { name: "id", type: "N" },
    indexes: [
      { ...NEW_INDEX, partitionKey: { name: "__proto__", type: "B" }, sortKey: { name: "id", type: "S" } },
      {
        ...NEW_INDEX,
        isLocal: true,
        partitionKey: { name: "unused", type: "S" },
        sortKey: { name: "__proto__", type: "S" },
      },
    ],
  });
  assert.deepEqual(request.AttributeDefinitions, [
    { AttributeName: "id", AttributeType: "N" },
    { AttributeName: "__proto__", AttributeType: "B" },
  ]);
  assert.equal(request.LocalSecondaryIndexes?.[0]?.KeySchema[0]?.AttributeName, "id");
});

test("a capacity change omits the units that stay the same", () => {
  const ProvisionedThroughput = { ReadCapacityUnits: 7, WriteCapacityUnits: 8 };
  const GlobalSecondaryIndexes = ["first", "second"].map((IndexName) => ({ IndexName, ProvisionedThroughput }));
  const table = { TableName: "orders", ProvisionedThroughput, GlobalSecondaryIndexes } as TableDescription;
  const current = capacityOf(table);
  const indexes = current.indexes.with(1, { name: "second", units: { read: "7", write: "9" } });
  assert.deepEqual(JSON.parse(JSON.stringify(capacityRequest(table, { ...current, indexes }))), {
    TableName: "orders",
    GlobalSecondaryIndexUpdates: [
      { Update: { IndexName: "second", ProvisionedThroughput: { ReadCapacityUnits: 7, WriteCapacityUnits: 9 } } },
    ],
  });
});
