import { Link } from "wouter-preact";
import { useResource } from "../../ui/hooks.ts";
import { functionOf, functionPath, listMappings } from "./api.ts";
import { MappingWarning } from "./Triggers.tsx";

const POLL_MS = 15_000;

/** Links to the functions that a stream calls. */
export function StreamTriggers({ streamArn }: { streamArn: string }) {
  const { data, error } = useResource(streamArn, (signal) => listMappings(signal, streamArn), POLL_MS);
  if (!data) return <span class="muted">{error instanceof Error ? error.message : "Loading…"}</span>;
  return (
    <span class="row">
      {data.mappings.length === 0 && "None"}
      {data.mappings.map((mapping) => (
        <span key={mapping.UUID}>
          <Link href={functionPath(functionOf(mapping))}>{functionOf(mapping)}</Link>{" "}
          <MappingWarning {...{ mapping }} />
        </span>
      ))}
    </span>
  );
}
