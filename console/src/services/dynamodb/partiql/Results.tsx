import { Eye, SearchX } from "lucide-preact";
import { useState } from "preact/hooks";
import type { Item, TableDescription } from "../../../api/types.ts";
import { Button } from "../../../ui/controls.tsx";
import { Dialog } from "../../../ui/Dialog.tsx";
import { counted } from "../../../ui/format.ts";
import { useResource } from "../../../ui/hooks.ts";
import { Card } from "../../../ui/layout.tsx";
import { Empty, Loaded, Notice } from "../../../ui/states.tsx";
import { ItemGrid, PausedNotice, ResultSummary } from "../items/ItemGrid.tsx";
import { ItemJson } from "../items/ItemJson.tsx";
import { itemsPath, keyTexts } from "../items/keys.ts";
import { type ItemsReply, type Paging, useResults } from "../items/results.ts";
import { describeTable } from "../tables/api.ts";
import { selectedTable } from "./statements.ts";

/** Describes a table. Statements work without the description, so the result is undefined after an error. */
export function useTable(name = ""): TableDescription | undefined {
  return useResource(name, async (signal) => (name ? describeTable(name, signal) : undefined)).data;
}

function Grid({ items, table }: { items: Item[]; table?: TableDescription }) {
  const [viewed, setViewed] = useState<Item>();
  const keyNames = table?.KeySchema.map(({ AttributeName }) => AttributeName) ?? [];
  const href = (item: Item) =>
    table && keyTexts(table, item).length === keyNames.length ? itemsPath(table, "", { item }) : undefined;
  const actions = (item: Item) => (
    <Button isSmall variant="quiet" icon={Eye} aria-label="View as JSON" onClick={() => setViewed(item)} />
  );
  return (
    <>
      {viewed && (
        <Dialog title="Result as DynamoDB JSON" isWide onClose={() => setViewed(undefined)}>
          <ItemJson label="Result" item={viewed} />
        </Dialog>
      )}
      <ItemGrid {...{ items, keyNames, href, actions }} />
    </>
  );
}

/** Runs a SELECT, again after a temporary error. */
export function SelectResults({ statement, paging }: { statement: string; paging: Paging }) {
  const results = useResults(paging, "ExecuteStatement", () => ({ Statement: statement }));
  const table = useTable(selectedTable(statement));
  return (
    <Card>
      <Loaded resource={results} label="Running the statement">
        {(page) => (
          <>
            <ResultSummary page={page} />
            <PausedNotice page={page} />
            {page.items.length > 0 && <Grid key={page.position.page} items={page.items} table={table} />}
            {page.items.length === 0 && !page.onNext && !page.isStale && (
              <Empty icon={SearchX} title={page.onPrevious ? "No more items" : "No items match"}>
                Strings need single quotes. Double quotes are for the names of tables and attributes.
              </Empty>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

export function WriteResult({ reply }: { reply: ItemsReply }) {
  const { Items = [], ConsumedCapacity } = reply;
  return (
    <Card>
      <Notice tone="success" title="The write succeeded">
        <p>It consumed {counted(ConsumedCapacity?.CapacityUnits ?? 0, "capacity unit")}.</p>
      </Notice>
      {Items.length > 0 && <Grid items={Items} />}
    </Card>
  );
}
