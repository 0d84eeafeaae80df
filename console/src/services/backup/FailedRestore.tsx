import type { ComponentChildren } from "preact";
import { useResource } from "../../ui/hooks.ts";
import { Loading } from "../../ui/states.tsx";
import { describeRestore, RestoreFailure } from "./restore.tsx";

/** For a table that does not exist, shows the failed restore that deleted it, or `children` if there is none. */
export default function FailedRestore({ table, children }: { table: string; children: ComponentChildren }) {
  const { data, error } = useResource(table, (signal) => describeRestore(table, signal));
  if (data?.restore?.failure) return <RestoreFailure table={table} reason={data.restore.failure} />;
  return data || error ? children : <Loading label="Loading the table" />;
}
