import { ChevronsDown, ChevronUp, Pause, Play, ScrollText, Search } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { Button, Form, SelectField, TextField } from "../../ui/controls.tsx";
import { counted, dateTime } from "../../ui/format.ts";
import { useQueryParameter } from "../../ui/hooks.ts";
import { Badge, Card } from "../../ui/layout.tsx";
import { Empty, Loaded } from "../../ui/states.tsx";
import type { FunctionConfiguration } from "./api.ts";
import { LogLines } from "./LogLines.tsx";
import type { LatestEvents } from "./latestEvents.ts";
import { useLog } from "./useLog.ts";

/** Pairs of minutes and text. */
const RANGES = [
  ["", "Any time"],
  ["5", "5 minutes"],
  ["60", "1 hour"],
  ["1440", "24 hours"],
  ["10080", "7 days"],
] as const;

export function LogsTab({ configuration }: { configuration: FunctionConfiguration }) {
  const [filterPattern] = useQueryParameter("filter");
  const [minutes] = useQueryParameter("minutes");
  const [untilText, setUntil] = useQueryParameter("until");
  const [paused, setPaused] = useState<{ query: string; log?: LatestEvents }>();
  const [logGroupName, until] = [configuration.LoggingConfig.LogGroup, Number(untilText) || undefined];
  const query = { logGroupName, filterPattern, rangeMs: Number(minutes) * 60_000 || undefined, until };
  const isPaused = paused?.query === JSON.stringify(query);
  const log = useLog(query, !isPaused && !until);
  const [resumes, setResumes] = useState(0);
  // A poll may already be scheduled, so the lines are kept as they are now.
  const pause = () => !isPaused && setPaused({ query: JSON.stringify(query), log: log.data });
  const follow = () => {
    setPaused(undefined);
    setUntil("");
    setResumes(resumes + 1);
    log.reload();
  };
  const actions =
    until || isPaused ? (
      <Button icon={until ? ChevronsDown : Play} onClick={follow}>
        {until ? "Latest lines" : "Follow"}
      </Button>
    ) : (
      <>
        {log.error === undefined && <Badge tone="success">Following</Badge>}
        <Button icon={Pause} onClick={pause}>
          Pause
        </Button>
      </>
    );
  return (
    <Card title="Logs" description={logGroupName} actions={actions}>
      <SearchForm />
      <Loaded resource={{ ...log, data: (isPaused && paused.log) || log.data }} label="Searching the log">
        {(found) => (
          <Results
            key={resumes}
            found={found}
            isFiltered={Boolean(filterPattern || minutes || until)}
            onLeaveEnd={pause}
            onEarlier={(time) => setUntil(String(Math.min(time, (until ?? Infinity) - 1)))}
          />
        )}
      </Loaded>
    </Card>
  );
}

function SearchForm() {
  const [pattern, setPattern] = useQueryParameter("filter");
  const [minutes, setMinutes] = useQueryParameter("minutes");
  const [draft, setDraft] = useState(pattern);
  useEffect(() => setDraft(pattern), [pattern]);
  const edit = (text: string) => {
    setDraft(text);
    if (!text) setPattern("");
  };
  return (
    <Form onSubmit={() => setPattern(draft.trim())}>
      <div class="lambda-search">
        <TextField
          label="Filter pattern"
          type="search"
          placeholder={'For example: ERROR, or "timed out", or { $.level = "warn" }'}
          value={draft}
          onChange={edit}
        />
        <SelectField<string> label="Time range" value={minutes} options={RANGES} onChange={setMinutes} />
        <Button type="submit" icon={Search}>
          Search
        </Button>
      </div>
    </Form>
  );
}

function Results(props: {
  found: LatestEvents;
  isFiltered: boolean;
  onLeaveEnd: () => void;
  onEarlier: (until: number) => void;
}) {
  const { events, omittedUntil } = props.found;
  const [first, last] = [events[0], events.at(-1)];
  const earlier = omittedUntil !== undefined && (
    <Button isSmall icon={ChevronUp} onClick={() => props.onEarlier(omittedUntil)}>
      Earlier lines
    </Button>
  );
  if (first && last) {
    return (
      <>
        <div class="row spread">
          <span class="muted">
            {counted(events.length, "line")} from {dateTime(first.timestamp)} to {dateTime(last.timestamp)}
          </span>
          {earlier}
        </div>
        <LogLines events={events} onLeaveEnd={props.onLeaveEnd} />
      </>
    );
  }
  if (omittedUntil !== undefined) {
    return (
      <Empty icon={Search} title="No matching lines so far" action={earlier}>
        The log is long, so the search stopped at {dateTime(omittedUntil)}.
      </Empty>
    );
  }
  return props.isFiltered ? (
    <Empty icon={Search} title="No matching lines">
      Patterns are case-sensitive. Change the pattern, or choose a longer time range.
    </Empty>
  ) : (
    <Empty icon={ScrollText} title="No log lines yet">
      The function's output appears here once it is called.
    </Empty>
  );
}
