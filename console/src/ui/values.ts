// Displays DynamoDB's attribute values.

import type { AttributeValue, Item } from "../api/types.ts";

export type ValueType = "S" | "N" | "B" | "BOOL" | "NULL" | "SS" | "NS" | "BS" | "L" | "M";

export function typeOf(value: AttributeValue): ValueType {
  return Object.keys(value)[0] as ValueType;
}

/** Returns an item's attribute. Indexing would also find members of `Object.prototype`, such as "constructor". */
export function attributeOf(item: Item, name: string): AttributeValue | undefined {
  return Object.hasOwn(item, name) ? item[name] : undefined;
}

/** Shortens text to `lengthMax` characters and an ellipsis, without splitting a surrogate pair. */
export function truncate(text: string, lengthMax: number): string {
  return text.length > lengthMax ? `${text.slice(0, lengthMax).replace(/[\ud800-\udbff]$/, "")}…` : text;
}

/** Stops after `lengthMax` characters, so that a list of 100,000 elements costs no more than a short one. */
function join<T>(parts: T[], lengthMax: number, format: (part: T, lengthMax: number) => string): string {
  let text = "";
  for (const part of parts) {
    if (text.length > lengthMax) break;
    text += (text && ", ") + format(part, Math.max(lengthMax - text.length, 0));
  }
  return text;
}

const quote = (text: string, lengthMax: number) => JSON.stringify(text.slice(0, lengthMax + 1));

function literal(value: AttributeValue, lengthMax: number): string {
  if ("S" in value) return quote(value.S, lengthMax);
  if ("N" in value) return value.N;
  if ("B" in value) return value.B.slice(0, lengthMax + 1) || '""';
  if ("BOOL" in value) return String(value.BOOL);
  if ("NULL" in value) return "null";
  if ("SS" in value) return `{${join(value.SS, lengthMax, quote)}}`;
  if ("NS" in value) return `{${join(value.NS, lengthMax, (N) => N)}}`;
  if ("BS" in value) return `{${join(value.BS, lengthMax, (B, rest) => literal({ B }, rest))}}`;
  if ("L" in value) return `[${join(value.L, lengthMax, literal)}]`;
  const member = ([name, nested]: [string, AttributeValue], rest: number) => `${name}: ${literal(nested, rest)}`;
  return `{${join(Object.entries(value.M), lengthMax, member)}}`;
}

/** Formats a value on one line. A string has quotes only if it is empty or nested. Binaries are in Base64. */
export function formatValue(value: AttributeValue, lengthMax = 200): string {
  const text = "S" in value && value.S ? value.S : literal(value, lengthMax);
  return truncate(text, lengthMax).replace(/\r\n|[\r\n]/g, "↵");
}

/** Formats a primary key on one line: "customer: ada, order: 17". */
export function formatKey(key: Item): string {
  return Object.entries(key)
    .map(([name, value]) => `${name}: ${formatValue(value, 80)}`)
    .join(", ");
}
