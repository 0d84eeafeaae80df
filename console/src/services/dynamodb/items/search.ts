// A search of a table, and its forms as a URL's query and as a Query or Scan request.

import type { AttributeValue, KeyType, TableDescription } from "../../../api/types.ts";
import { isGlobalIndex, keyAttributes } from "./keys.ts";
import { Placeholders } from "./placeholders.ts";
import { scalarError, scalarValue } from "./scalars.ts";

export const SORT_KEY_OPERATORS = ["=", "<", "<=", ">", ">=", "between", "begins_with"] as const;
export const OPERATORS = [...SORT_KEY_OPERATORS, "<>", "contains", "not_contains", "exists", "not_exists"] as const;
export const FILTER_TYPES = ["S", "N", "BOOL", "NULL", "B"] as const;

export type Operator = (typeof OPERATORS)[number];

export interface Condition {
  /** The name of a key attribute, or the path of a filter. */
  name: string;
  type: (typeof FILTER_TYPES)[number];
  operator: Operator;
  value: string;
  /** The upper bound of "between". */
  upper: string;
}

export interface Search {
  /** The index's name, or "" for the table. */
  index: string;
  /** One condition for each key attribute. A condition without a value is ignored. */
  keys: Condition[];
  filters: Condition[];
  isDescending: boolean;
  isConsistent: boolean;
}

const PATH_STEP = /(?:^|(?!^)\.)(?:"((?:[^"]|"")+)"|([^."[\]]+))((?:\[\d+\])*)/gy;

/** Splits `a."b.c"[0]` into names with their list indexes. Returns undefined if the text is not a path. */
function parsePath(path: string): [name: string, indexes: string][] | undefined {
  const steps = [...path.matchAll(PATH_STEP)];
  if (!path || steps.map(([text]) => text).join("") !== path) return undefined;
  return steps.map(([, quoted, plain, indexes]) => [quoted?.replaceAll('""', '"') ?? plain ?? "", indexes ?? ""]);
}

/** Returns the path of a top-level attribute. */
export function pathOf(name: string): string {
  return /[."[\]]/.test(name) ? `"${name.replaceAll('"', '""')}"` : name;
}

export function pathError(path: string): string | undefined {
  return parsePath(path) ? undefined : 'Enter a name or a path, such as address.city, tags[0] or "a.b".';
}

export const hasOperand = ({ operator }: Condition) => !operator.endsWith("exists");
const isScalar = (type: string): type is KeyType => type === "S" || type === "N" || type === "B";
const isEntered = ({ value, upper, operator }: Condition) => value !== "" || (operator === "between" && upper !== "");
const isUsed = ({ name, value }: Condition) => name !== "" || value !== "";

export function operandError(condition: Condition, text: string): string | undefined {
  if (!hasOperand(condition) || !isScalar(condition.type)) return undefined;
  return condition.operator === "between" && !text ? "Enter both bounds." : scalarError(condition.type, text);
}

/** Returns the first reason why the search cannot be sent. */
export function searchError(search: Search): string | undefined {
  const filters = search.filters.filter(isUsed);
  for (const condition of [...search.keys.filter(isEntered), ...filters]) {
    const error =
      (filters.includes(condition) ? pathError(condition.name) : undefined) ??
      operandError(condition, condition.value) ??
      (condition.operator === "between" ? operandError(condition, condition.upper) : undefined);
    if (error) return `${condition.name || "Filter"}: ${error}`;
  }
  return undefined;
}

/** Reads a JSON array of strings. A link may have been edited by hand, so anything else counts as empty. */
function parseList(text = ""): string[] {
  try {
    return JSON.parse(text).map(String);
  } catch {
    return [];
  }
}

export function parseSearch(table: TableDescription, parameters: URLSearchParams): Search {
  const index = parameters.get("index") ?? "";
  const [partition, sort] = [parameters.getAll("pk"), parameters.getAll("sk")];
  const comparison = ([operator, value = "", upper = ""]: string[]) => ({
    operator: OPERATORS.find((known) => known === operator) ?? "=",
    value,
    upper,
  });
  const keys = keyAttributes(table, index).map(({ name, type, isPartition }) => ({
    name,
    type,
    ...comparison(isPartition ? ["=", partition.shift() ?? ""] : parseList(sort.shift())),
  }));
  const filters = parameters.getAll("filter").map((text) => {
    const [name = "", type, ...rest] = parseList(text);
    return { name, type: FILTER_TYPES.find((known) => known === type) ?? "S", ...comparison(rest) };
  });
  const isDescending = parameters.get("order") === "descending";
  return { index, keys, filters, isDescending, isConsistent: parameters.has("consistent") };
}

/** The inverse of `parseSearch`. */
export function formatSearch(table: TableDescription, search: Search): string {
  const parameters = new URLSearchParams(search.index ? { index: search.index } : {});
  const comparison = ({ operator, value, upper }: Condition) =>
    operator === "between" ? [operator, value, upper] : [operator, value];
  const attributes = keyAttributes(table, search.index);
  search.keys.slice(0, search.keys.findLastIndex(isEntered) + 1).forEach((key, position) => {
    if (attributes[position]?.isPartition) parameters.append("pk", key.value);
    else parameters.append("sk", JSON.stringify(comparison(key)));
  });
  for (const filter of search.filters.filter(isUsed)) {
    parameters.append("filter", JSON.stringify([filter.name, filter.type, ...comparison(filter)]));
  }
  if (search.isDescending) parameters.set("order", "descending");
  if (search.isConsistent) parameters.set("consistent", "1");
  return parameters.toString();
}

export function operationOf(table: TableDescription, search: Search): "Query" | "Scan" {
  const partition = search.keys.filter((_, position) => keyAttributes(table, search.index)[position]?.isPartition);
  return partition.length > 0 && partition.every(isEntered) ? "Query" : "Scan";
}

export function hasConditions(search: Search): boolean {
  return search.keys.some(isEntered) || search.filters.some(isUsed);
}

function expression({ type, operator, value, upper }: Condition, path: string, placeholders: Placeholders): string {
  const typed = (text: string): AttributeValue => {
    if (isScalar(type)) return scalarValue(type, text);
    return type === "BOOL" ? { BOOL: text !== "false" } : { NULL: true };
  };
  const operand = (text: string) => placeholders.value(typed(text));
  switch (operator) {
    case "exists":
    case "not_exists":
      return `attribute_${operator}(${path})`;
    case "between":
      return `${path} BETWEEN ${operand(value)} AND ${operand(upper)}`;
    case "begins_with":
    case "contains":
      return `${operator}(${path}, ${operand(value)})`;
    case "not_contains":
      return `NOT contains(${path}, ${operand(value)})`;
    default:
      return `${path} ${operator} ${operand(value)}`;
  }
}

/** Returns the request for `operationOf(search)`. In a Scan, key conditions become filters. Throws `searchError`. */
export function searchRequest(table: TableDescription, search: Search): object {
  const error = searchError(search);
  if (error) throw new Error(error);
  const placeholders = new Placeholders();
  const keys = search.keys.filter(isEntered).map((key) => expression(key, placeholders.name(key.name), placeholders));
  const filters = search.filters.filter(isUsed).map((filter) => {
    const steps = parsePath(filter.name)?.map(([name, indexes]) => placeholders.name(name) + indexes) ?? [];
    return expression(filter, steps.join("."), placeholders);
  });
  const isQuery = operationOf(table, search) === "Query";
  return {
    TableName: table.TableName,
    IndexName: search.index || undefined,
    KeyConditionExpression: isQuery ? keys.join(" AND ") : undefined,
    FilterExpression: [...(isQuery ? [] : keys), ...filters].join(" AND ") || undefined,
    ...placeholders.members(),
    ScanIndexForward: isQuery && search.isDescending ? false : undefined,
    ConsistentRead: (search.isConsistent && !isGlobalIndex(table, search.index)) || undefined,
  };
}
