import { Table2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { Link, useLocation } from "wouter-preact";
import { admin } from "../../api/admin.ts";
import {
  type AcceleratedTable,
  AccelerateTableReplySchema,
  AccelerateTableRequestSchema,
  ConsistencyLevel,
  ListTablesReplySchema,
  ListTablesRequestSchema,
} from "../../generated/stator/admin_pb.ts";
import { Button, Checkbox, LinkButton, SelectField, TextField } from "../../ui/controls.tsx";
import { FormDialog } from "../../ui/Dialog.tsx";
import { count, counted } from "../../ui/format.ts";
import { useQueryParameter, useResource } from "../../ui/hooks.ts";
import { Badge, Card, type Column, DataTable, Page, Pager } from "../../ui/layout.tsx";
import { NotFound } from "../../ui/NotFound.tsx";
import { Empty, Loaded, toast } from "../../ui/states.tsx";
import { HitRate } from "./HitRate.tsx";

const PAGE_SIZE = 25;

/** From docs/services/accelerator.md. */
const LEVELS = {
  [ConsistencyLevel.FRESH]: {
    name: "Fresh",
    guarantee: "A read sees every acknowledged write.",
    cost: "A write waits until the nodes that cache its partition know about it.",
  },
  [ConsistencyLevel.BOUNDED]: {
    name: "Bounded",
    guarantee: "A read is at most 300 ms stale.",
    cost: "Writes do not wait for the cache.",
  },
  [ConsistencyLevel.STRONG]: {
    name: "Strong",
    guarantee: "Strongly consistent reads are cached too.",
    cost: "They stay linearizable, and wait for the caches as writes do.",
  },
  [ConsistencyLevel.DAX]: {
    name: "DAX",
    guarantee: "A read may be five minutes stale, as at AWS.",
    cost: "Use it to test applications that will run there.",
  },
};

export default function CachePage() {
  const [path] = useLocation();
  if (!/^\/cache\/?$/.test(path)) return <NotFound />;
  return (
    <Page
      title="Cache"
      description="The accelerator answers repeated reads from memory, over HTTP and for DAX clients."
    >
      <HitRate />
      <Tables />
    </Page>
  );
}

function Tables() {
  const listed = useResource("", (signal) => admin([ListTablesRequestSchema, ListTablesReplySchema], {}, { signal }));
  const [search, setSearch] = useQueryParameter("search");
  const [editing, setEditing] = useState<AcceleratedTable>();
  const searchField = (listed.data?.tables.length ?? 0) > PAGE_SIZE && (
    <TextField label="Find a table" isLabelHidden placeholder="Find a table" value={search} onChange={setSearch} />
  );
  const create = <LinkButton href="/tables/-/create">Create table</LinkButton>;
  return (
    <>
      <Card title="Tables" description="Reads by DAX clients always use the cache." actions={searchField}>
        <Loaded resource={listed} label="Loading the tables">
          {({ tables }) =>
            tables.length === 0 ? (
              <Empty icon={Table2} title="No tables yet" action={create}>
                Create a table, then choose here how its reads are cached.
              </Empty>
            ) : (
              <TableList tables={tables.filter(({ name }) => name.includes(search))} onEdit={setEditing} />
            )
          }
        </Loaded>
      </Card>
      {editing && <SettingsDialog table={editing} onDone={listed.reload} onClose={() => setEditing(undefined)} />}
    </>
  );
}

function TableList({ tables, onEdit }: { tables: AcceleratedTable[]; onEdit: (table: AcceleratedTable) => void }) {
  const [parameter, setParameter] = useQueryParameter("page");
  const pages = Math.ceil(tables.length / PAGE_SIZE);
  const page = Math.max(1, Math.min(Number.parseInt(parameter, 10) || 1, pages));
  const columns: Column<AcceleratedTable>[] = [
    { title: "Table", cell: ({ name }) => <Link href={`/tables/${encodeURIComponent(name)}`}>{name}</Link> },
    {
      title: "HTTP reads",
      cell: (one) => (one.forHttp ? <Badge tone="success">Cached</Badge> : <Badge>Not cached</Badge>),
    },
    { title: "Consistency level", cell: ({ consistency }) => LEVELS[consistency].name },
    { title: "Guarantee", cell: ({ consistency }) => <span class="muted">{LEVELS[consistency].guarantee}</span> },
    {
      title: "Actions",
      kind: "actions",
      cell: (table) => (
        <Button isSmall aria-label={`Change caching of ${table.name}`} onClick={() => onEdit(table)}>
          Change
        </Button>
      ),
    },
  ];
  if (tables.length === 0) return <p class="muted">No table's name contains this text.</p>;
  const rows = tables.slice((page - 1) * PAGE_SIZE, page * PAGE_SIZE);
  return (
    <>
      <DataTable label="Cache settings" columns={columns} rows={rows} rowKey={({ name }) => name} />
      {pages > 1 && (
        <Pager
          onPrevious={page > 1 ? () => setParameter(String(page - 1)) : undefined}
          onNext={page < pages ? () => setParameter(String(page + 1)) : undefined}
        >
          Page {count(page)} of {count(pages)}, {counted(tables.length, "table")}
        </Pager>
      )}
    </>
  );
}

function SettingsDialog(props: { table: AcceleratedTable; onDone: () => void; onClose: () => void }) {
  const { table, onDone, onClose } = props;
  const [forHttp, setForHttp] = useState(table.forHttp);
  const [consistency, setConsistency] = useState(table.consistency);
  const submit = async () => {
    // Send only the changes, because someone else may have changed the other setting since the list was loaded.
    await admin([AccelerateTableRequestSchema, AccelerateTableReplySchema], {
      table: table.name,
      consistency: consistency === table.consistency ? undefined : consistency,
      forHttp: forHttp === table.forHttp ? undefined : forHttp,
    });
    toast(`The cache settings of ${table.name} are saved.`);
    onDone();
  };
  return (
    <FormDialog title={`Caching of ${table.name}`} submitLabel="Save" onSubmit={submit} onClose={onClose}>
      <Checkbox
        label="Cache HTTP reads"
        hint="GetItem, BatchGetItem, Query and Scan use the cache, with no change to your program."
        checked={forHttp}
        onChange={setForHttp}
      />
      <SelectField
        label="Consistency level"
        hint={`${LEVELS[consistency].guarantee} ${LEVELS[consistency].cost}`}
        value={String(consistency)}
        options={Object.entries(LEVELS).map(([level, { name }]) => [level, name])}
        onChange={(level) => setConsistency(Number(level))}
      />
    </FormDialog>
  );
}
