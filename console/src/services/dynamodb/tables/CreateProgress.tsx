// The steps after CreateTable. Point-in-time recovery and time to live have their own calls, and need an active table.

import { Circle, CircleAlert, CircleCheck, LoaderCircle } from "lucide-preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { useLocation } from "wouter-preact";
import { dynamodb } from "../../../api/request.ts";
import { Button, LinkButton } from "../../../ui/controls.tsx";
import { useAction } from "../../../ui/hooks.ts";
import { Card } from "../../../ui/layout.tsx";
import { ErrorNotice, Notice, toast } from "../../../ui/states.tsx";
import { describeTable, tablePath } from "./api.ts";
import { type TableDraft, timeToLiveRequest } from "./requests.ts";

const POLL_MS = 500;
const ICONS = { waiting: Circle, running: LoaderCircle, done: CircleCheck, failed: CircleAlert };

interface Step {
  /** The setting that the step turns on. Absent for the first step, which waits for the table. */
  setting?: string;
  run: () => Promise<unknown>;
  state: keyof typeof ICONS;
  error?: unknown;
}

/** Unlike `pause`, this continues in a hidden tab, because the settings wait for it. */
async function waitUntilActive(name: string) {
  while ((await describeTable(name)).TableStatus === "CREATING") {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

function stepsOf(draft: TableDraft): Step[] {
  const steps: Step[] = [{ run: () => waitUntilActive(draft.name), state: "waiting" }];
  const add = (setting: string, operation: string, request: object) =>
    steps.push({ setting, run: () => dynamodb(operation, request), state: "waiting" });
  if (draft.hasRecovery) {
    add("point-in-time recovery", "UpdateContinuousBackups", {
      TableName: draft.name,
      PointInTimeRecoverySpecification: { PointInTimeRecoveryEnabled: true },
    });
  }
  if (draft.hasTimeToLive) {
    add("time to live", "UpdateTimeToLive", timeToLiveRequest(draft.name, draft.expiryAttribute, true));
  }
  return steps;
}

/** Runs the steps that are not done, and returns their final states. A failed setting does not prevent the others. */
async function runSteps(initial: Step[], onChange: (steps: Step[]) => void): Promise<Step[]> {
  let steps = initial;
  for (const [position, step] of initial.entries()) {
    if (step.state === "done") continue;
    const update = (state: Step["state"], error?: unknown) => {
      steps = steps.with(position, { ...step, state, error });
      onChange(steps);
    };
    update("running");
    try {
      await step.run();
      update("done");
    } catch (error) {
      update("failed", error);
      if (!step.setting) break;
    }
  }
  return steps;
}

function outcomeOf(name: string, steps: Step[]): string {
  const missing = steps.flatMap(({ setting, state }) => (setting && state !== "done" ? [setting] : []));
  return `Table ${name} was created${missing.length > 0 ? ` without ${missing.join(" and ")}` : ""}`;
}

export function CreateProgress({ draft }: { draft: TableDraft }) {
  const [steps, setSteps] = useState(() => stepsOf(draft));
  const [, navigate] = useLocation();
  const isMounted = useRef(true);
  const itemsPath = `${tablePath(draft.name)}/items`;
  // The steps continue if the user opens another view, so that the table does not silently lack a setting.
  const setup = useAction(async () => {
    // Only closing or reloading the page stops them, so ask first.
    const warn = (event: Event) => event.preventDefault();
    if (steps.some(({ setting }) => setting)) addEventListener("beforeunload", warn);
    const finished = await runSteps(steps, setSteps);
    removeEventListener("beforeunload", warn);
    const isComplete = finished.every((step) => step.state === "done");
    if (isComplete || !isMounted.current) toast(outcomeOf(draft.name, finished));
    if (isComplete && isMounted.current) navigate(itemsPath, { replace: true });
  });
  useEffect(() => {
    setup.run();
    return () => {
      isMounted.current = false;
    };
  }, []);
  const hasFailed = !setup.isRunning && steps.some((step) => step.state === "failed");
  return (
    <Card title={draft.name}>
      {hasFailed && (
        <Notice tone="warning" title={outcomeOf(draft.name, steps)}>
          <p>You can try again now, or turn on missing settings later on the table's Backups and Settings tabs.</p>
        </Notice>
      )}
      <ol class="tables-steps" aria-label="Progress" aria-live="polite">
        {steps.map(({ setting, state, error }) => {
          const Icon = ICONS[state];
          return (
            <li key={setting ?? ""} class="stack tight">
              <span class="row no-wrap" data-state={state}>
                <Icon size={18} class={state === "running" ? "spin" : undefined} />
                {setting ? `Turn on ${setting}` : "Create the table"}
                <span class="visually-hidden">: {state}</span>
              </span>
              <ErrorNotice error={error} />
            </li>
          );
        })}
      </ol>
      {hasFailed && (
        <div class="row">
          <Button variant="primary" onClick={() => setup.run()}>
            Try again
          </Button>
          <LinkButton href={itemsPath}>Go to the table</LinkButton>
        </div>
      )}
    </Card>
  );
}
