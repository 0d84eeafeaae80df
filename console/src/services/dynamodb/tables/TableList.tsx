import { Plug, Plus, RefreshCw, SearchX, Table2, Trash2 } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Link, useLocation } from "wouter-preact";
import { hasCode, isDenied } from "../../../api/errors.ts";
import { config } from "../../../api/session.ts";
import type { TableDescription } from "../../../api/types.ts";
import { Button, Form, LinkButton, TextField } from "../../../ui/controls.tsx";
import { Dialog } from "../../../ui/Dialog.tsx";
import { bytes, count, counted } from "../../../ui/format.ts";
import { isTemporary, pause, useQueryParameter, useResource } from "../../../ui/hooks.ts";
import { Badge, Card, type Column, DataTable, Page, Pager } from "../../../ui/layout.tsx";
import { Empty, Loaded } from "../../../ui/states.tsx";
import { describeTable, indexesOf, isChanging, isServing, listTableNames, tablePath, tablePollMs } from "./api.ts";
import { CLIENT_SETUP_TITLE, ClientSetup } from "./ClientSetup.tsx";
import { Count, useReloadAfterOutage } from "./counts.tsx";
import { DeleteTableDialog } from "./dialogs.tsx";
import { KeyAttributes } from "./keys.tsx";
import { TableStatus } from "./TableStatus.tsx";

const PAGE_SIZE = 20;
/** Browsers open six connections to a host. The other two stay free for the user's next click. */
const CONCURRENT_REQUESTS = 4;
const POLL_MS = 3_000;
/** The delay before tables are described, so that typing a filter does not send requests for each letter. */
const DEBOUNCE_MS = 100;

/** A row has neither a description nor an error until DescribeTable has answered. */
interface Row {
  name: string;
  table?: TableDescription;
  error?: unknown;
}

const needsPolling = ({ table, error }: Row) => (table ? isChanging(table) : error === undefined || isTemporary(error));

/** Describes the tables that have no description yet, or are changing. */
async function describeRows(previous: Row[], signal: AbortSignal): Promise<Row[]> {
  await pause(DEBOUNCE_MS, signal);
  const rows = [...previous];
  // The workers share one iterator, so each row is described once.
  const queue = previous.entries();
  const work = async () => {
    for (const [position, row] of queue) {
      if (signal.aborted || !needsPolling(row)) continue;
      try {
        rows[position] = { name: row.name, table: await describeTable(row.name, signal) };
      } catch (error) {
        rows[position] = { name: row.name, error };
      }
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_REQUESTS }, work));
  return rows;
}

function Status({ table, error }: Row) {
  if (table) return <TableStatus table={table} />;
  if (error === undefined) return <span class="muted">Loading…</span>;
  return <Badge tone="warning">{isDenied(error) ? "Access denied" : "Unknown"}</Badge>;
}

function described(cell: (table: TableDescription) => ComponentChildren) {
  return ({ table }: Row) => table && cell(table);
}

const COLUMNS: Column<Row>[] = [
  { title: "Name", cell: ({ name }) => <Link href={`${tablePath(name)}/items`}>{name}</Link> },
  { title: "Status", cell: (row) => <Status {...row} /> },
  { title: "Partition key", cell: described((table) => <KeyAttributes table={table} keyType="HASH" />) },
  { title: "Sort key", cell: described((table) => <KeyAttributes table={table} keyType="RANGE" />) },
  { title: "Indexes", kind: "number", cell: described((table) => indexesOf(table).length) },
  {
    title: "Items",
    kind: "number",
    cell: described((table) => isServing(table) && <Count>{count(table.ItemCount)}</Count>),
  },
  {
    title: "Size",
    kind: "number",
    cell: described((table) => isServing(table) && <Count>{bytes(table.TableSizeBytes)}</Count>),
  },
];

function DeleteButton({ table, onClick }: { table: TableDescription; onClick: () => void }) {
  const label = `Delete table ${table.TableName}`;
  const isProtected = table.DeletionProtectionEnabled;
  return (
    <Button
      isSmall
      variant="quiet"
      icon={Trash2}
      aria-label={label}
      title={isProtected ? "Turn off deletion protection in the table's settings first" : label}
      disabled={isProtected}
      onClick={onClick}
    />
  );
}

function TableRows({ names, onDeleted, refresh }: { names: string[]; onDeleted: () => void; refresh: () => void }) {
  const [deleting, setDeleting] = useState<TableDescription>();
  const initial = names.map((name): Row => ({ name }));
  const { data: rows = initial } = useResource<Row[]>(
    names.join(),
    (signal, previous = initial) => describeRows(previous, signal),
    (rows) => (rows.some(needsPolling) ? tablePollMs(POLL_MS) : undefined),
  );
  const hasDeleted = rows.some(({ error }) => hasCode(error, "ResourceNotFoundException"));
  useEffect(() => {
    if (hasDeleted) onDeleted();
  }, [hasDeleted, onDeleted]);
  const cell = described(
    (table) => isServing(table) && <DeleteButton table={table} onClick={() => setDeleting(table)} />,
  );
  const columns: Column<Row>[] = [...COLUMNS, { title: "Actions", kind: "actions", cell }];
  return (
    <>
      <DataTable label="Tables" columns={columns} rows={rows} rowKey={(row) => row.name} />
      {deleting && <DeleteTableDialog table={deleting} reload={refresh} onClose={() => setDeleting(undefined)} />}
    </>
  );
}

function FilteredTables({ names, reload }: { names: string[]; reload: () => void }) {
  const [filter, setFilter] = useQueryParameter("filter");
  const [pageParameter, setPageParameter] = useQueryParameter("page");
  const [refreshes, setRefreshes] = useState(0);
  const matches = names.filter((name) => name.toLowerCase().includes(filter.trim().toLowerCase()));
  const pages = Math.ceil(matches.length / PAGE_SIZE);
  const page = Math.max(1, Math.min(Number.parseInt(pageParameter, 10) || 1, pages));
  const [start, end] = [(page - 1) * PAGE_SIZE, Math.min(page * PAGE_SIZE, matches.length)];
  const goTo = (next: number) => setPageParameter(next > 1 ? String(next) : "");
  const changeFilter = (text: string) => {
    goTo(1);
    setFilter(text);
  };
  const refresh = () => {
    reload();
    setRefreshes(refreshes + 1);
  };
  useReloadAfterOutage(refresh);
  return (
    <Card>
      <div class="row spread no-wrap tables-toolbar">
        <TextField
          type="search"
          label="Filter by name"
          placeholder="Filter by name"
          isLabelHidden
          value={filter}
          onChange={changeFilter}
        />
        <Button icon={RefreshCw} aria-label="Refresh" onClick={refresh} />
      </div>
      {matches.length === 0 ? (
        <Empty
          icon={SearchX}
          title="No table matches"
          action={<Button onClick={() => changeFilter("")}>Clear filter</Button>}
        >
          No table has “{filter}” in its name.
        </Empty>
      ) : (
        <>
          <TableRows key={refreshes} names={matches.slice(start, end)} onDeleted={reload} refresh={refresh} />
          <Pager
            onPrevious={page > 1 ? () => goTo(page - 1) : undefined}
            onNext={page < pages ? () => goTo(page + 1) : undefined}
          >
            {pages > 1 && `${count(start + 1)}–${count(end)} of `}
            {counted(matches.length, "table")}
          </Pager>
        </>
      )}
    </Card>
  );
}

function DemoNote() {
  return (
    <>
      The demo's shop writes to accounts and orders. <Link href="/experiments">Kill a node in Experiments</Link> and
      watch the others take over.
    </>
  );
}

/** Lets a key that may not list the tables open one that it may describe. */
function OpenTableCard() {
  const [name, setName] = useState("");
  const [, navigate] = useLocation();
  return (
    <Card title="Open a table by name" description="This needs dynamodb:DescribeTable on the table.">
      <Form onSubmit={() => navigate(`${tablePath(name.trim())}/items`)}>
        <TextField label="Table name" value={name} onChange={setName} required pattern=" *\S+ *" />
        <div>
          <Button type="submit">Open table</Button>
        </div>
      </Form>
    </Card>
  );
}

export function TableList() {
  // Poll while the list is empty, so that a first table from the CLI appears by itself.
  const names = useResource("", listTableNames, (names) => (names.length === 0 ? POLL_MS : undefined));
  const [isSetupOpen, setSetupOpen] = useState(false);
  // `stator demo` does not print the secret of its access key.
  const hasClientSetup = config.authentication !== "demo";
  const create = (
    <LinkButton href="/tables/-/create" variant="primary" icon={Plus}>
      Create table
    </LinkButton>
  );
  const actions = names.data?.length !== 0 && (
    <>
      {hasClientSetup && (
        <Button icon={Plug} onClick={() => setSetupOpen(true)}>
          Connect a client
        </Button>
      )}
      {create}
    </>
  );
  return (
    <Page title="Tables" description={config.authentication === "demo" && <DemoNote />} actions={actions}>
      <Loaded resource={names} label="Loading tables">
        {(data) =>
          data.length > 0 ? (
            <FilteredTables names={data} reload={names.reload} />
          ) : (
            <>
              <Card>
                <Empty icon={Table2} title="No tables yet" action={create}>
                  A table needs only a name and a partition key. Create one here, or from your own code.
                </Empty>
              </Card>
              {hasClientSetup && (
                <Card title={CLIENT_SETUP_TITLE}>
                  <ClientSetup />
                </Card>
              )}
            </>
          )
        }
      </Loaded>
      {isDenied(names.error) && <OpenTableCard />}
      {isSetupOpen && (
        <Dialog title={CLIENT_SETUP_TITLE} isWide onClose={() => setSetupOpen(false)}>
          <ClientSetup />
        </Dialog>
      )}
    </Page>
  );
}
