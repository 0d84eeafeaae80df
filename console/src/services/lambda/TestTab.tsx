import { Play } from "lucide-preact";
import { useState } from "preact/hooks";
import { now } from "../../api/session.ts";
import { Button, CopyButton } from "../../ui/controls.tsx";
import { Editor } from "../../ui/Editor.tsx";
import { count, duration } from "../../ui/format.ts";
import { useAction } from "../../ui/hooks.ts";
import { indentJson } from "../../ui/indentJson.ts";
import { Card, CodeBlock } from "../../ui/layout.tsx";
import { Empty, ErrorNotice, Loading, Notice } from "../../ui/states.tsx";
import { type FunctionConfiguration, type Invocation, invoke } from "./api.ts";
import { parseReport } from "./calls.ts";
import { type EventName, streamEvent } from "./events.ts";

const RESPONSE_LENGTH_MAX = 50_000;
/** Longer events are not saved, because session storage is small. */
const SAVED_LENGTH_MAX = 100_000;
const TEMPLATES: [string, EventName][] = [
  ["Stream insert", "INSERT"],
  ["Stream modify", "MODIFY"],
  ["Stream remove", "REMOVE"],
];

export function TestTab({ configuration }: { configuration: FunctionConfiguration }) {
  const storageKey = `stator.test-event.${configuration.FunctionName}`;
  const [event, setEvent] = useState(() => sessionStorage.getItem(storageKey) ?? "{}");
  const [result, setResult] = useState<Invocation>();
  const edit = (text: string) => {
    setEvent(text);
    if (text.length <= SAVED_LENGTH_MAX) sessionStorage.setItem(storageKey, text);
  };
  const applyTemplate = (name: EventName) =>
    edit(JSON.stringify(streamEvent(name, configuration.FunctionArn, now()), null, 2));
  const call = useAction(async () => {
    setResult(undefined);
    setResult(await invoke(configuration, event));
  });
  const run = (
    <Button variant="primary" icon={Play} isBusy={call.isRunning} onClick={call.run}>
      Call function
    </Button>
  );
  return (
    <div class="columns lambda-test">
      <Card title="Event" description="The call is real: the function can change tables." actions={run}>
        <fieldset class="row" aria-label="Templates">
          <span class="muted">Templates</span>
          {TEMPLATES.map(([text, name]) => (
            <Button key={text} isSmall onClick={() => applyTemplate(name)}>
              {text}
            </Button>
          ))}
        </fieldset>
        <Editor label="Event JSON" language="json" lines={12} value={event} onChange={edit} onSubmit={call.run} />
      </Card>
      <Card title="Result">
        <ErrorNotice error={call.error} />
        {call.isRunning && <Loading label={`Running, with a timeout of ${duration(configuration.Timeout * 1_000)}`} />}
        {result && <Result {...result} />}
        {!result && !call.isRunning && call.error === undefined && (
          <Empty icon={Play} title="No result yet">
            Write an event or choose a template, then call the function. Ctrl+Enter in the editor also calls it.
          </Empty>
        )}
      </Card>
    </div>
  );
}

function Result({ payload, isError, log }: Invocation) {
  const report = log.split("\n").map(parseReport).findLast(Boolean);
  const isCut = payload.length > RESPONSE_LENGTH_MAX;
  const failure = report?.fault === "Timed out" ? "The function timed out" : "The function failed";
  return (
    <>
      <Notice tone={isError ? "danger" : "success"} title={isError ? failure : "The function succeeded"}>
        {report && (
          <p>
            It ran for {duration(report.durationMs)} and used {count(report.memoryMb)} MB.
            {report.initMs !== undefined && ` Starting its instance took another ${duration(report.initMs)}.`}
          </p>
        )}
      </Notice>
      <div class="stack tight">
        <div class="row spread">
          <h3>{isError ? "Error" : "Response"}</h3>
          <CopyButton text={payload} />
        </div>
        <CodeBlock label="Response">{isCut ? payload.slice(0, RESPONSE_LENGTH_MAX) : indentJson(payload)}</CodeBlock>
        {isCut && <p class="muted">Only the start is shown. Copy the response to get all of it.</p>}
      </div>
      <div class="stack tight">
        <h3>Log (last 4 KB)</h3>
        <CodeBlock label="Log">{log.replaceAll("\r", "\n").replaceAll("\t", "  ")}</CodeBlock>
      </div>
    </>
  );
}
