// Converts drafts to and from JSON text. Numbers stay text throughout, so that they keep all their digits.

import type { ValueType } from "../../../../ui/values.ts";
import { normalize, TYPE_NAMES } from "../scalars.ts";
import { childPath, type Draft, isContainer, isScalar, isSet, membersOf, memberType, newDraft } from "./draft.ts";

/** DynamoDB JSON wraps each value in an object that names its type. Plain JSON has no sets and no binaries. */
export type JsonFormat = "dynamodb" | "plain";

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{}]|[^\s,:[\]{}]+/g;
const LINE_LENGTH_MAX = 72;

function formatContent(draft: Draft, format: JsonFormat, path: string, margin: string): string {
  const { type, text } = draft;
  const isPlain = format === "plain";
  // The empty key of a new item is an exception, because `withKeys` restores its type.
  if (isPlain && (isSet(type) || (type === "B" && (text !== "" || !draft.keyLabel)))) {
    const kind = type === "B" ? "binary value" : TYPE_NAMES[type].toLowerCase();
    throw new Error(`${path} is a ${kind}, which plain JSON cannot express. Use DynamoDB JSON instead.`);
  }
  if (isScalar(type)) return isPlain && type === "N" && text !== "" ? normalize(type, text) : JSON.stringify(text);
  if (type === "BOOL") return String(text === "true");
  if (type === "NULL") return isPlain ? "null" : "true";
  const inner = `${margin}  `;
  const parts = membersOf(draft).map((child, position) => {
    const content = formatContent(child, format, childPath(draft, path, child, position), inner);
    const value = isPlain || isSet(type) ? content : `{"${child.type}": ${content}}`;
    return type === "M" ? `${JSON.stringify(child.name)}: ${value}` : value;
  });
  const [open, close] = type === "M" ? "{}" : "[]";
  const line = parts.join(", ");
  if (margin !== "" && line.length <= LINE_LENGTH_MAX) return `${open}${line}${close}`;
  return `${open}\n${inner}${parts.join(`,\n${inner}`)}\n${margin}${close}`;
}

/** Throws an error that names the attribute if the format cannot express its type. */
export function formatJson(root: Draft, format: JsonFormat): string {
  return formatContent(root, format, "", "");
}

/** `JSON.parse` only checks the syntax here, because it rounds numbers and drops duplicate names. */
function parsePlain(json: string): Draft {
  try {
    JSON.parse(json);
  } catch (error) {
    throw new Error(`The text is not valid JSON. ${(error as Error).message}`);
  }
  const tokens = json.match(TOKEN) ?? [];
  let position = 0;
  const parse = (name: string): Draft => {
    const text = tokens[position++] ?? "";
    if (text.startsWith('"')) return newDraft("S", { name, text: JSON.parse(text) });
    if (text === "null") return newDraft("NULL", { name });
    if (text === "true" || text === "false") return newDraft("BOOL", { name, text });
    if (text !== "{" && text !== "[") return newDraft("N", { name, text });
    const children: Draft[] = [];
    while (tokens[position] !== "}" && tokens[position] !== "]") {
      children.push(parse(text === "{" ? JSON.parse(tokens[position++] ?? "") : ""));
    }
    position++;
    return newDraft(text === "{" ? "M" : "L", { name, children });
  };
  return parse("");
}

/** Returns whether `content` has the JSON type that DynamoDB JSON uses for `type`. */
function hasShape(type: ValueType, content: Draft): boolean {
  if (isScalar(type)) return content.type === "S" || content.type === type;
  if (isSet(type)) return content.type === "L" && content.children.every((child) => hasShape(memberType(type), child));
  return type === "NULL" ? content.type === "BOOL" && content.text === "true" : content.type === type;
}

/** Replaces each child, which is an object such as {"S": "text"}, with the value that it describes. */
function unwrap(parent: Draft, path: string): Draft {
  const children = parent.children.map((wrapper, position) => {
    const [content, extra] = wrapper.type === "M" ? wrapper.children : [];
    const type = content?.name as ValueType;
    const ownPath = childPath(parent, path, wrapper, position);
    if (!content || extra || !Object.hasOwn(TYPE_NAMES, type) || !hasShape(type, content)) {
      throw new Error(`${ownPath}: Write the value with its type, such as {"S": "text"} or {"N": "42"}.`);
    }
    const draft = { ...content, name: wrapper.name, type };
    if (isSet(type))
      return { ...draft, children: draft.children.map((child) => ({ ...child, type: memberType(type) })) };
    return isContainer(type) ? unwrap(draft, ownPath) : draft;
  });
  return { ...parent, children };
}

/** Throws an error unless the text has the structure of an item. `firstError` checks the values. */
export function parseJson(json: string, format: JsonFormat): Draft {
  const root = parsePlain(json);
  if (root.type !== "M") throw new Error("An item must be a JSON object. Enclose its attributes in { and }.");
  return format === "plain" ? root : unwrap(root, "");
}
