import { useMemo } from "preact/hooks";
import type { Item } from "../../../api/types.ts";
import { CodeBlock } from "../../../ui/layout.tsx";
import { truncate } from "../../../ui/values.ts";
import { toDraft } from "./editor/draft.ts";
import { formatJson } from "./editor/json.ts";

const LENGTH_MAX = 50_000;

/** Shows an item as DynamoDB JSON, or the start of a large one. */
export function ItemJson({ label, item }: { label: string; item: Item }) {
  const json = useMemo(() => formatJson(toDraft({ M: item }), "dynamodb"), [item]);
  return <CodeBlock label={label}>{truncate(json, LENGTH_MAX)}</CodeBlock>;
}
