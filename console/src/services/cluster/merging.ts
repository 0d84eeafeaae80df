import { useResource } from "../../ui/hooks.ts";
import { describeTable } from "../dynamodb/tables/api.ts";

/**
 * Returns the lasting reason why the partitions of `owner` (TABLE or TABLE/INDEX) cannot merge, as in the catalog's
 * `check_merge`. Returns undefined while the table cannot be described, and leaves the decision to the node.
 */
export function useMergeObstacle(owner = ""): string | undefined {
  const isIndex = owner.includes("/");
  const table = useResource(owner, async (signal) => (owner && !isIndex ? describeTable(owner, signal) : undefined));
  if (isIndex || !table.data?.LatestStreamArn) return undefined;
  const reason = "Partitions cannot merge while their table has a stream, because a shard can have only one parent.";
  return `${reason} A stream expires a day after it is turned off.`;
}
