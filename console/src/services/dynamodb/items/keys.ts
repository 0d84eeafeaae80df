// The key attributes of a table and its indexes, and the addresses of items.

import type { IndexDescription, Item, KeyType, TableDescription } from "../../../api/types.ts";
import { attributeOf } from "../../../ui/values.ts";
import { scalarValue } from "./scalars.ts";

export interface KeyAttribute {
  name: string;
  type: KeyType;
  isPartition: boolean;
}

export function secondaryIndexes(table: TableDescription): IndexDescription[] {
  return [...(table.GlobalSecondaryIndexes ?? []), ...(table.LocalSecondaryIndexes ?? [])];
}

export function isGlobalIndex(table: TableDescription, index: string): boolean {
  return table.GlobalSecondaryIndexes?.some(({ IndexName }) => IndexName === index) ?? false;
}

/** Returns the key attributes of the table or an index. A global index can have up to four of each kind. */
export function keyAttributes(table: TableDescription, index = ""): KeyAttribute[] {
  const source = index ? secondaryIndexes(table).find(({ IndexName }) => IndexName === index) : table;
  return (source?.KeySchema ?? []).map(({ AttributeName: name, KeyType }) => ({
    name,
    type: table.AttributeDefinitions.find(({ AttributeName }) => AttributeName === name)?.AttributeType ?? "S",
    isPartition: KeyType === "HASH",
  }));
}

/** Returns the item's primary key, without the attributes that the item lacks. */
export function keyOf(table: TableDescription, item: Item): Item {
  return Object.fromEntries(
    table.KeySchema.flatMap(({ AttributeName: name }) => {
      const value = attributeOf(item, name);
      return value ? [[name, value]] : [];
    }),
  );
}

/** Returns the values of the primary key as text, in the order of the key schema. */
export function keyTexts(table: TableDescription, item: Item): string[] {
  return table.KeySchema.flatMap(({ AttributeName: name }) => Object.values(attributeOf(item, name) ?? {}) as string[]);
}

/** The inverse of `keyTexts`. */
export function parseKey(table: TableDescription, texts: string[]): Item {
  return Object.fromEntries(keyAttributes(table).map(({ name, type }, i) => [name, scalarValue(type, texts[i] ?? "")]));
}

/**
 * Returns the path of the items tab with a search, or of the editor that returns to this search.
 *
 * With `item`, the editor changes the item. With `isNew`, it creates an item, which is a copy if `item` is given.
 */
export function itemsPath(table: TableDescription, query = "", editor: { item?: Item; isNew?: boolean } = {}): string {
  const parameters = new URLSearchParams(query);
  if (editor.isNew) parameters.set("create", "1");
  for (const text of editor.item ? keyTexts(table, editor.item) : []) parameters.append("item", text);
  return `/tables/${encodeURIComponent(table.TableName)}/items${parameters.size ? `?${parameters}` : ""}`;
}
