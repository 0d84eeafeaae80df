// Sends the editor's requests.

import { hasCode } from "../../../../api/errors.ts";
import { dynamodb } from "../../../../api/request.ts";
import type { Item, TableDescription } from "../../../../api/types.ts";
import { formatKey } from "../../../../ui/values.ts";
import { keyOf } from "../keys.ts";
import { type Changes, changesBetween, createRequest, replaceRequest, updateRequest } from "../writes.ts";

/** Someone else has changed or deleted the item. Nothing was written. */
export class ConflictError extends Error {
  /** The item as it is now, unless it has been deleted. */
  readonly current?: Item;

  constructor(current?: Item) {
    super("Someone else has changed this item.");
    this.current = current;
  }
}

/** Sends a request from writes.ts, and throws a `ConflictError` if its condition fails. */
export async function conditionalWrite(operation: string, request: object): Promise<{ Attributes?: Item }> {
  try {
    return await dynamodb(operation, request);
  } catch (error) {
    throw hasCode(error, "ConditionalCheckFailedException") ? new ConflictError(error.body.Item as Item) : error;
  }
}

export async function getItem(table: TableDescription, key: Item, signal?: AbortSignal): Promise<{ Item?: Item }> {
  return dynamodb("GetItem", { TableName: table.TableName, Key: key, ConsistentRead: true }, { signal });
}

export async function createItem(table: TableDescription, item: Item): Promise<Item> {
  try {
    await conditionalWrite("PutItem", createRequest(table, item));
    return item;
  } catch (error) {
    if (!(error instanceof ConflictError)) throw error;
    throw new Error(`An item with this key already exists (${formatKey(keyOf(table, item))}). Enter another key.`);
  }
}

/** Returns the item after the update, which includes the changes of others to the remaining attributes. */
export async function updateItem(table: TableDescription, old: Item, changes: Changes): Promise<Item> {
  return (await conditionalWrite("UpdateItem", updateRequest(table, old, changes))).Attributes ?? old;
}

/** Writes more changes than a condition can check. It misses most changes of others between its two requests. */
export async function replaceItem(table: TableDescription, old: Item, changes: Changes): Promise<Item> {
  const { Item: current } = await getItem(table, keyOf(table, old));
  if (!current || [...changesBetween(old, current).keys()].some((name) => changes.has(name))) {
    throw new ConflictError(current);
  }
  const request = replaceRequest(table, current, changes);
  await conditionalWrite("PutItem", request);
  return request.Item;
}
