import { clusterPollMs, latestCluster } from "../../../api/cluster.ts";
import { dynamodb } from "../../../api/request.ts";
import type { TableDescription } from "../../../api/types.ts";

export function tablePath(name: string): string {
  return `/tables/${encodeURIComponent(name)}`;
}

export async function describeTable(name: string, signal?: AbortSignal): Promise<TableDescription> {
  return (await dynamodb<{ Table: TableDescription }>("DescribeTable", { TableName: name }, { signal })).Table;
}

/** Throws if the name now belongs to another table. Call it before a change, because requests cannot name the id. */
export async function ensureSameTable({ TableName, TableId }: TableDescription, advice = "Reload the page.") {
  if ((await describeTable(TableName)).TableId === TableId) return;
  throw new Error(`Table ${TableName} has been deleted and created again. Nothing was changed. ${advice}`);
}

/** Returns the interval for polling all partitions of a table: `minimumMs`, or more in a large cluster. */
export function tablePollMs(minimumMs: number): number {
  // The cluster's number of partitions is an upper bound that needs no further request.
  const cluster = latestCluster.get();
  return cluster ? clusterPollMs(minimumMs)(cluster) : minimumMs;
}

/** Returns the names of all tables, because ListTables cannot filter. Each call returns up to 100 names. */
export async function listTableNames(signal: AbortSignal): Promise<string[]> {
  type Reply = { TableNames: string[]; LastEvaluatedTableName?: string };
  const names: string[] = [];
  let start: string | undefined;
  do {
    const reply: Reply = await dynamodb("ListTables", { ExclusiveStartTableName: start }, { signal });
    names.push(...reply.TableNames);
    start = reply.LastEvaluatedTableName;
  } while (start);
  return names;
}

export function indexesOf(table: TableDescription) {
  const { GlobalSecondaryIndexes = [], LocalSecondaryIndexes = [], VectorIndexes = [] } = table;
  return [
    ...GlobalSecondaryIndexes.map((index) => ({ ...index, kind: "Global" as const })),
    ...LocalSecondaryIndexes.map((index) => ({ ...index, kind: "Local" as const })),
    ...VectorIndexes.map((index) => ({ ...index, kind: "Vector" as const })),
  ];
}

/** Returns whether the table, one of its indexes or one of its replicas is being created, updated or deleted. */
export function isChanging(table: TableDescription): boolean {
  return (
    table.TableStatus !== "ACTIVE" ||
    indexesOf(table).some(({ IndexStatus = "ACTIVE" }) => IndexStatus !== "ACTIVE") ||
    (table.Replicas ?? []).some(({ ReplicaStatus }) => ReplicaStatus?.endsWith("ING"))
  );
}

/** Returns whether the table serves requests. DescribeTable counts the items only then. */
export function isServing(table: TableDescription): boolean {
  return table.TableStatus !== "CREATING" && table.TableStatus !== "DELETING";
}
