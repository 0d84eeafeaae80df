import { hasCode } from "../../api/errors.ts";
import { callDemo } from "../../api/session.ts";
import { useAction } from "../../ui/hooks.ts";
import { ErrorNotice, Notice, TextWithCode } from "../../ui/states.tsx";
import { sentence } from "./labels.ts";

type NodeCommand = "kill" | "pause" | "isolate" | "heal";
type LinkCommand = "slow-link" | "cut-link" | "heal-link";
export type Command = NodeCommand | LinkCommand | "add-node" | "heal-all" | "finish" | "new-run";

/** Sends commands to the demo. `reload` is called after each one, so that its effect appears before the next poll. */
export function useCommand(reload: () => void) {
  return useAction((command: Command, node?: number) => callDemo("command", { command, node }).finally(reload));
}

/** Shows the reason why a command was refused or failed. Renders nothing if `error` is undefined. */
export function CommandError({ error }: { error: unknown }) {
  if (!hasCode(error, "HTTP 409")) return <ErrorNotice error={error} />;
  return (
    <Notice tone="warning">
      <p>
        <TextWithCode text={`${sentence(error.message)}.`} />
      </p>
    </Notice>
  );
}
