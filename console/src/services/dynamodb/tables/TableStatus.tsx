import type { TableDescription } from "../../../api/types.ts";
import { StatusBadge } from "../../../ui/layout.tsx";

/** Shows the table's status. A restore is named as such, although DescribeTable reports it as CREATING. */
export function TableStatus({ table }: { table: TableDescription }) {
  return <StatusBadge status={table.RestoreSummary?.RestoreInProgress ? "RESTORING" : table.TableStatus} />;
}
