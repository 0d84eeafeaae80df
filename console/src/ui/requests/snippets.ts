// Translates a DynamoDB request into programs that send it. They take the access key from the environment.

export type Language = "cli" | "python" | "javascript";

export interface Target {
  endpoint: string;
  region: string;
}

/** The members of a request whose keys the user chooses, so that a key "B" in them does not mean a binary. */
const USER_KEYED = /^(M|Item|Key|ExclusiveStartKey|ExpressionAttribute(Names|Values)|RequestItems)$/;
/** The members that are timestamps, which a request has in seconds since 1970. */
const TIMESTAMP = /^(RestoreDateTime|Export(From|To)?Time|TimeRange(Lower|Upper)Bound)$/;
const LINE_LENGTH_MAX = 80;

interface Syntax {
  indent: string;
  key: (name: string) => string;
  boolean: (value: boolean) => string;
  binary: (base64: string) => string;
  timestamp: (seconds: number) => string;
}

/** JSON.stringify leaves DEL and the C1 control characters as they are, and a terminal may act on them. */
function toJson(value: unknown, indent?: number): string {
  const escaped = (character: string) => `\\u00${character.charCodeAt(0).toString(16)}`;
  return JSON.stringify(value, null, indent).replace(/[\u007f-\u009f]/g, escaped);
}

const quote = (text: string) => toJson(text);
const isoTime = (seconds: number) => new Date(Math.round(seconds * 1_000)).toISOString();
const membersOf = (value: object) => Object.entries(value).filter(([, member]) => member !== undefined);
const splitWords = (name: string) => name.split(/(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])/);
const joinWords = (name: string, separator: string) => splitWords(name).join(separator).toLowerCase();
const hex = (character: string) => `\\x${character.charCodeAt(0).toString(16).padStart(2, "0")}`;

const PYTHON: Syntax = {
  indent: "    ",
  key: quote,
  boolean: (value) => (value ? "True" : "False"),
  binary: (base64) => `b"${atob(base64).replace(/[^ -~]|["\\]/g, hex)}"`,
  timestamp: (seconds) => quote(isoTime(seconds)),
};

const JAVASCRIPT: Syntax = {
  indent: "  ",
  key: (name) => {
    // Unless it is computed, this key sets the object's prototype.
    if (name === "__proto__") return '["__proto__"]';
    return /^[A-Za-z_]\w*$/.test(name) ? name : quote(name);
  },
  boolean: String,
  binary: (base64) => `Uint8Array.from(atob(${quote(base64)}), (c) => c.charCodeAt(0))`,
  timestamp: (seconds) => `new Date(${quote(isoTime(seconds))})`,
};

/** `member` is the name of the API's member that holds `value`, or "" if the user chose the name. */
function literal(syntax: Syntax, value: unknown, member: string, margin: string): string {
  if (typeof value === "string") return member === "B" || member === "BS" ? syntax.binary(value) : quote(value);
  if (typeof value === "boolean") return syntax.boolean(value);
  if (typeof value === "number") return TIMESTAMP.test(member) ? syntax.timestamp(value) : String(value);
  const inner = margin + syntax.indent;
  const entry = ([name, nested]: [string, unknown]) =>
    `${syntax.key(name)}: ${literal(syntax, nested, USER_KEYED.test(member) ? "" : name, inner)}`;
  const [open, parts, close] = Array.isArray(value)
    ? ["[", value.map((element) => literal(syntax, element, member, inner)), "]"]
    : ["{", membersOf(value as object).map(entry), "}"];
  const line = parts.join(", ");
  if (margin.length + line.length <= LINE_LENGTH_MAX) return open + line + close;
  return `${open}\n${parts.map((part) => `${inner}${part},\n`).join("")}${margin}${close}`;
}

function shellQuote(text: string): string {
  return /^[\w.:/-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** Returns the CLI's option for a member, or undefined if an argument cannot hold the value. */
function option([name, value]: [string, unknown]): string | undefined {
  const flag = joinWords(name, "-");
  if (typeof value === "boolean") return value ? `--${flag}` : `--no-${flag}`;
  if (typeof value === "number") return `--${flag} ${TIMESTAMP.test(name) ? isoTime(value) : value}`;
  const text = typeof value === "string" ? value : toJson(value);
  // Linux limits an argument to 128 KB. Terminals change control characters in pasted text.
  if (text.length > 30_000 || /[^\n -~\u00a0-\uffff]/.test(text)) return undefined;
  return `--${flag}${text.startsWith("-") ? "=" : " "}${shellQuote(text)}`;
}

function hasBinary(value: unknown, member = ""): boolean {
  if (member === "B" || member === "BS") return true;
  if (typeof value !== "object" || value === null) return false;
  return membersOf(value).some(([name, nested]) => hasBinary(nested, USER_KEYED.test(member) ? "" : name));
}

function cli(operation: string, request: object, { endpoint, region }: Target): string {
  const name = joinWords(operation, "-");
  const command = [`aws dynamodb ${name} --endpoint-url ${shellQuote(endpoint)} --region ${region}`];
  // Version 1 of the CLI would encode binaries a second time. With this option, it fails instead.
  if (hasBinary(request)) command.push("--cli-binary-format base64");
  const options = membersOf(request).map(option);
  if (!options.includes(undefined)) return [...command, ...options].join(" \\\n  ");
  const file = ["request=$(mktemp)", `cat > "$request" <<'EOF'`, toJson(request, 2), "EOF"];
  return [...file, [...command, '--cli-input-json "file://$request"'].join(" \\\n  ")].join("\n");
}

function python(operation: string, request: object, { endpoint, region }: Target): string {
  return [
    "import boto3",
    "",
    `client = boto3.client("dynamodb", endpoint_url=${quote(endpoint)}, region_name=${quote(region)})`,
    `response = client.${joinWords(operation, "_")}(`,
    ...membersOf(request).map(([name, value]) => `    ${name}=${literal(PYTHON, value, name, PYTHON.indent)},`),
    ")",
    "print(response)",
  ].join("\n");
}

function javascript(operation: string, request: object, { endpoint, region }: Target): string {
  return [
    `import { DynamoDBClient, ${operation}Command } from "@aws-sdk/client-dynamodb";`,
    "",
    `const client = new DynamoDBClient({ endpoint: ${quote(endpoint)}, region: ${quote(region)} });`,
    `const response = await client.send(new ${operation}Command(${literal(JAVASCRIPT, request, operation, "")}));`,
    "console.dir(response, { depth: null });",
  ].join("\n");
}

/** Returns a program that sends `request`, which has the shape of the operation's JSON body. */
export function snippet(language: Language, operation: string, request: object, target: Target): string {
  return { cli, python, javascript }[language](operation, request, target);
}
