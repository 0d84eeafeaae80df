// Classifies PartiQL statements, and writes examples.

import type { TableDescription } from "../../../api/types.ts";
import { keyAttributes } from "../items/keys.ts";

/** White space and comments. Comments that parsers may end in different places do not match. */
const PREAMBLE = /^(?:[ \t\n]|--[^\r\n]*\n|\/\*(?:(?!\/\*|\*\/)[\s\S])*\*\/)*/;
const NAME = /(?:"((?:[^"]|"")+)"|(\w+))/.source;

/** Returns whether the statement certainly only reads. Any other statement runs only after a confirmation. */
export function isSelect(statement: string): boolean {
  return /^select\b/i.test(statement.replace(PREAMBLE, ""));
}

/** Returns the table that a SELECT reads. It only affects how results are displayed, so it may be wrong. */
export function selectedTable(statement: string): string | undefined {
  const [, quoted, plain] = new RegExp(`\\bfrom\\s+${NAME}`, "i").exec(statement.replace(PREAMBLE, "")) ?? [];
  return quoted ?? plain;
}

/** Returns pairs of a title and a statement that uses the table's key. */
export function examples(table: TableDescription): [string, string][] {
  const quote = (text: string, mark: string) => mark + text.replaceAll(mark, mark + mark) + mark;
  const name = quote(table.TableName, '"');
  const keys = keyAttributes(table).map((key) => ({ ...key, value: key.type === "N" ? "1" : "'example'" }));
  const conditions = keys.map((key) => `${quote(key.name, '"')} = ${key.value}`);
  const attributes = keys.map((key) => `${quote(key.name, "'")}: ${key.value}`);
  const all: [string, string][] = [
    ["Read all items", `SELECT * FROM ${name}`],
    ["Read by key", `SELECT * FROM ${name} WHERE ${conditions[0]}`],
    ["Insert an item", `INSERT INTO ${name} VALUE {${attributes.join(", ")}, 'note': 'Hello'}`],
    ["Update an item", `UPDATE ${name} SET note = 'Changed' WHERE ${conditions.join(" AND ")} RETURNING ALL NEW *`],
    ["Delete an item", `DELETE FROM ${name} WHERE ${conditions.join(" AND ")} RETURNING ALL OLD *`],
  ];
  // PartiQL has no literals for binaries.
  return keys.some(({ type }) => type === "B") ? all.slice(0, 1) : all;
}
