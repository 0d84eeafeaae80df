import { Flame } from "lucide-preact";
import { now } from "../../../api/session.ts";
import type { StatusReply, Table } from "../../../generated/stator/admin_pb.ts";
import { useTimeRange } from "../../../ui/chart/history.tsx";
import { LinkButton, SelectField } from "../../../ui/controls.tsx";
import { useQueryParameter, useResource } from "../../../ui/hooks.ts";
import { Card } from "../../../ui/layout.tsx";
import { Empty } from "../../../ui/states.tsx";
import { getHeatMap, HEAT_MAP_HELP, TableHeatMap } from "./TableHeatMap.tsx";

const CANDIDATES_MAX = 5;
const RECENT_MS = 60_000;
const RETRY_MS = 15_000;

/** Returns the table with the most recent load, among the largest of those that have had writes lately. */
async function findBusyTable(status: StatusReply, tables: string[], signal: AbortSignal) {
  const isWritten = ({ id }: Table) => status.partitions.some((one) => one.tableId === id && !one.quiescent);
  const candidates = status.tables
    .filter(({ name }) => tables.includes(name))
    .sort((left, right) => Number(isWritten(right)) - Number(isWritten(left)) || Number(right.bytes - left.bytes));
  const afterMs = BigInt(now() - RECENT_MS);
  let busiest = { table: "", load: 0 };
  for (const { name: table } of candidates.slice(0, CANDIDATES_MAX)) {
    const { samples } = await getHeatMap({ table, afterMs }, signal);
    const load = samples.flatMap((sample) => sample.load).reduce((sum, value) => sum + value, 0);
    if (load > busiest.load) busiest = { table, load };
  }
  return busiest;
}

/** The heat map of the table that the user has chosen, or else of a busy one. */
export function ClusterLoad({ status, tables }: { status: StatusReply; tables: string[] }) {
  const [chosen, setChosen] = useQueryParameter("load");
  const [spanMs] = useTimeRange();
  const busy = useResource(
    "",
    (signal) => findBusyTable(status, tables, signal),
    ({ table }) => (table || chosen ? undefined : RETRY_MS),
  );
  const table = [chosen, busy.data?.table, tables[0]].find((name) => name && tables.includes(name));
  if (!table) {
    return (
      <Card title="Load by token range">
        <Empty
          icon={Flame}
          title="No tables yet"
          action={<LinkButton href="/tables/-/create">Create table</LinkButton>}
        >
          Once a table has requests, a heat map shows how they spread over its keys.
        </Empty>
      </Card>
    );
  }
  const options = tables.map((name) => [name, name] as const);
  const actions = (
    <>
      <SelectField label="Load of table" isLabelHidden value={table} options={options} onChange={setChosen} />
      <LinkButton href={`/tables/${encodeURIComponent(table)}/load`} icon={Flame}>
        Hot keys
      </LinkButton>
    </>
  );
  return (
    <Card title="Load by token range" description={HEAT_MAP_HELP} actions={actions}>
      <TableHeatMap table={table} spanMs={spanMs} />
    </Card>
  );
}
