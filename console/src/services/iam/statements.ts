// Finds the statements of a policy document, and their probable mistakes. IAM's API reports no warnings, so these
// rules repeat the most important ones of node/core/policy/src/warnings.rs.

export interface PolicyWarning {
  /** The statement's index in the document. */
  statement: number;
  text: string;
}

/** A position as the simulator reports it. Both numbers start at 1, and columns count code points. */
export interface Position {
  line: number;
  column: number;
}

type Json = Record<string, unknown>;

const READS = ["GetItem", "BatchGetItem", "Query", "Scan", "PartiQLSelect"];
const WRITES = ["PutItem", "UpdateItem", "DeleteItem", "PartiQLUpdate", "PartiQLDelete"];

/** Returns the start and end offsets of the statements, which are the only objects directly inside the policy. */
export function statementSpans(text: string): [start: number, end: number][] {
  const spans: [number, number][] = [];
  let [depth, start] = [0, 0];
  for (const { 0: token, index } of text.matchAll(/"(?:[^"\\]|\\.)*"|[{}]/g)) {
    if (token === "{" && ++depth === 2) start = index;
    if (token === "}" && depth-- === 2) spans.push([start, index + 1]);
  }
  return spans;
}

/** Returns the index of the statement that starts at a position, or -1 if none does. */
export function statementAt(text: string, { line, column }: Position): number {
  const lines = text.split("\n").slice(0, line);
  const last = [...(lines.pop() ?? "")].slice(0, column - 1).join("");
  const offset = [...lines, last].join("\n").length;
  return statementSpans(text).findIndex(([start]) => start === offset);
}

const asObject = (value: unknown): Json => (typeof value === "object" && value !== null ? (value as Json) : {});
const asStrings = (value: unknown) =>
  [value]
    .flat()
    .filter((item) => typeof item !== "object")
    .map(String);

/** Matches a pattern with `*` and `?`. A regular expression could take exponential time on many wildcards. */
function matches(pattern: string, text: string): boolean {
  // The lengths of the prefixes of `text` that the pattern matches so far, in ascending order.
  let ends = [0];
  for (const character of pattern) {
    const [first] = ends;
    if (first === undefined) return false;
    ends =
      character === "*"
        ? Array.from({ length: text.length - first + 1 }, (_, index) => first + index)
        : ends
            .filter((end) => end < text.length && (character === "?" || character === text[end]))
            .map((end) => end + 1);
  }
  return ends.includes(text.length);
}

/** Returns whether the statement covers any of these DynamoDB actions. */
function coversAny(statement: Json, names: string[]): boolean {
  const patterns = asStrings(statement.Action ?? statement.NotAction);
  const isListed = (name: string) =>
    patterns.some((pattern) => matches(pattern.toLowerCase(), `dynamodb:${name.toLowerCase()}`));
  return names.some((name) => isListed(name) !== "NotAction" in statement);
}

function holdsIfAbsent(operator: string, values: unknown): boolean {
  if (operator.endsWith("IfExists") || operator.startsWith("ForAllValues:")) return true;
  if (operator.startsWith("ForAnyValue:")) return false;
  return operator === "Null"
    ? asStrings(values).some((value) => value.toLowerCase() === "true")
    : operator.includes("Not");
}

function forAllValuesWarning(statement: Json, key: string): string {
  let example = "";
  if (key.toLowerCase() === "dynamodb:attributes") {
    example = ", such as a Scan without a projection, which returns all attributes";
  } else if (/^dynamodb:(LeadingKeys|\w+PartitionKeyValues)$/i.test(key)) {
    example = coversAny(statement, ["Scan"])
      ? ", such as a Scan of the whole table"
      : ", and it would allow a Scan of the whole table if that action were added";
  }
  const cause = "`ForAllValues` is true if the key is absent";
  const fix = `Add the condition \`"Null": {"${key}": "false"}\`.`;
  return `${cause}, so this statement allows requests without \`${key}\`${example}. ${fix}`;
}

function warningsOf(statement: Json): string[] {
  if (statement.Effect !== "Allow") return [];
  const conditions = Object.entries(asObject(statement.Condition)).flatMap(([operator, tests]) =>
    Object.entries(asObject(tests)).map(([key, values]) => ({ operator, key, values })),
  );
  const testsOf = (name: string) => conditions.filter(({ key }) => key.toLowerCase() === name.toLowerCase());
  const warnings = conditions
    .filter(({ operator }) => operator.startsWith("ForAllValues:"))
    .filter(({ key }) => testsOf(key).every(({ operator, values }) => holdsIfAbsent(operator, values)))
    .map(({ key }) => forAllValuesWarning(statement, key));
  if (testsOf("dynamodb:Attributes").length > 0) {
    const limit = "`dynamodb:Attributes` limits only the attributes that a request names";
    if (coversAny(statement, READS) && testsOf("dynamodb:Select").length === 0) {
      const fix = '"StringEqualsIfExists": {"dynamodb:Select": "SPECIFIC_ATTRIBUTES"}';
      warnings.push(`${limit}, so a read without a projection returns all of them. Add the condition \`${fix}\`.`);
    }
    if (coversAny(statement, WRITES) && testsOf("dynamodb:ReturnValues").length === 0) {
      const fix = '"StringEqualsIfExists": {"dynamodb:ReturnValues": ["NONE", "UPDATED_OLD", "UPDATED_NEW"]}';
      warnings.push(`${limit}, so a write can return all of them. Add the condition \`${fix}\`.`);
    }
  }
  return [...new Set(warnings)];
}

/** Returns the warnings for a document, with code in backquotes. Text that is not a policy has none. */
export function policyWarnings(text: string): PolicyWarning[] {
  let policy: unknown;
  try {
    policy = JSON.parse(text);
  } catch {
    return [];
  }
  return [asObject(policy).Statement]
    .flat()
    .flatMap((value, statement) => warningsOf(asObject(value)).map((text) => ({ statement, text })));
}
