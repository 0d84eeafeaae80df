import { Route } from "lucide-preact";
import { useState } from "preact/hooks";
import { Link } from "wouter-preact";
import { SelectField } from "../../../ui/controls.tsx";
import { FormDialog, useDialog } from "../../../ui/Dialog.tsx";
import { useQueryParameter, useResource } from "../../../ui/hooks.ts";
import { Card, type Column, DataTable, Properties, StatusBadge } from "../../../ui/layout.tsx";
import { Empty, ErrorNotice, Loaded } from "../../../ui/states.tsx";
import { BACKLOG_POLL_MS, backlogEntries } from "../backlog.ts";
import { ArnLink, ListPage, ResourcePage } from "../common.tsx";
import { Document, Excerpt } from "../messages.tsx";
import { detail, detailOrStatus, type ListSource, PagedList, type Row } from "../PagedList.tsx";
import { busPath, rulePath } from "../paths.ts";
import { formatNextRun, hasRun, isEnabled, type Timed, ToggleButton, untilNextRun } from "../timers.tsx";
import {
  DEFAULT_BUS,
  describeRule,
  getBacklog,
  listBuses,
  listRules,
  listTargets,
  type Rule,
  setRuleEnabled,
  type Target,
} from "./api.ts";

type Details = Timed & { targets: Target[] };

const COLUMNS: Column<Row<Rule, Details>>[] = [
  { title: "Name", cell: ({ item }) => <Link href={rulePath(item.EventBusName, item.Name)}>{item.Name}</Link> },
  { title: "State", cell: ({ item }) => <StatusBadge status={item.State} /> },
  {
    title: "Schedule or pattern",
    cell: ({ item }) => <Excerpt text={item.ScheduleExpression ?? item.EventPattern ?? ""} />,
  },
  { title: "Next run", cell: (row) => (row.item.ScheduleExpression ? detail(formatNextRun)(row) : "–") },
  { title: "Targets", cell: detailOrStatus(({ targets }) => <TargetLinks targets={targets} />) },
];

const TARGET_COLUMNS: Column<Target>[] = [
  { title: "ID", cell: ({ Id }) => Id },
  { title: "Target", cell: ({ Arn }) => <ArnLink arn={Arn} /> },
  {
    title: "Input",
    cell: ({ Input, InputPath, InputTransformer }) => {
      const text = Input ?? InputPath ?? InputTransformer?.InputTemplate;
      return text === undefined ? "The whole event" : <Excerpt text={text} />;
    },
  },
  {
    title: "Dead-letter queue",
    cell: ({ DeadLetterConfig: queue }) => (queue?.Arn ? <ArnLink arn={queue.Arn} /> : "None"),
  },
];

function TargetLinks({ targets }: { targets: Target[] }) {
  if (targets.length === 0) return <span class="muted">None</span>;
  return targets.map(({ Id, Arn }) => (
    <div key={Id}>
      <ArnLink arn={Arn} />
    </div>
  ));
}

function sourceOf(bus: string): ListSource<Rule, Details> {
  return {
    label: "Rules",
    noun: "rule",
    filterLabel: "Name starts with",
    list: (prefix, token, signal) => listRules(bus, prefix, token, signal),
    requestsMax: 1,
    keyOf: ({ Name }) => Name,
    describe: async (rule, signal) => ({
      targets: await listTargets(bus, rule.Name, signal),
      nextRunMs: rule.ScheduleExpression ? (await describeRule(bus, rule.Name, signal)).nextRunMs : undefined,
    }),
    isStale: hasRun,
  };
}

function ToggleDialog({ rule, reload, onClose }: { rule: Rule; reload: () => void; onClose: () => void }) {
  const isOn = isEnabled(rule);
  const verb = isOn ? "Disable" : "Enable";
  return (
    <FormDialog
      title={`${verb} rule ${rule.Name}?`}
      submitLabel={verb}
      isDestructive={isOn}
      onSubmit={() => setRuleEnabled(rule, !isOn).then(reload)}
      onClose={onClose}
    >
      <p>
        {isOn
          ? "Its targets will get no new events. They will not get the missed ones when you enable it again."
          : "Its targets will get events from now on."}
      </p>
    </FormDialog>
  );
}

function BusBacklog({ bus }: { bus: string }) {
  const backlog = useResource(bus, (signal) => getBacklog(bus, signal), BACKLOG_POLL_MS);
  return (
    <Card title={`Backlog of ${bus}`}>
      <Loaded resource={backlog} label="Loading the backlog">
        {(data) => <Properties isLarge entries={backlogEntries(data)} />}
      </Loaded>
    </Card>
  );
}

export function RuleList() {
  const [parameter, setBus] = useQueryParameter("bus");
  const bus = parameter || DEFAULT_BUS;
  const buses = useResource("", listBuses);
  const [dialog, open] = useDialog();
  const [version, setVersion] = useState(0);
  const reload = () => setVersion((version) => version + 1);
  const cell = ({ item: rule }: Row<Rule, Details>) => (
    <ToggleButton
      isSmall
      of={rule}
      onClick={() => open((onClose) => <ToggleDialog {...{ rule, reload, onClose }} />)}
    />
  );
  const columns: typeof COLUMNS = [...COLUMNS, { title: "Actions", kind: "actions", cell }];
  const options = [...new Set([DEFAULT_BUS, ...(buses.data ?? []), bus])].map(
    (name) => [name, `Bus: ${name}`] as const,
  );
  const toolbar = <SelectField label="Bus" isLabelHidden options={options} value={bus} onChange={setBus} />;
  const empty = (
    <Empty icon={Route} title="No rules on this bus">
      A rule passes on the events that match its pattern, or runs on a schedule. Create one with{" "}
      <code>aws events put-rule</code>.
    </Empty>
  );
  return (
    <ListPage>
      <ErrorNotice error={buses.error} onRetry={buses.reload} />
      <BusBacklog bus={bus} />
      <Card>
        <PagedList source={sourceOf(bus)} scope={bus} {...{ columns, version, toolbar, empty }} />
      </Card>
      {dialog}
    </ListPage>
  );
}

export function RulePage({ bus, name }: { bus: string; name: string }) {
  const resource = useResource(name, (signal) => describeRule(bus, name, signal), untilNextRun);
  const [[dialog, open], { data: rule, error, reload }] = [useDialog(), resource];
  const status = rule && <StatusBadge status={rule.State} />;
  const actions = rule && (
    <ToggleButton of={rule} onClick={() => open((onClose) => <ToggleDialog {...{ rule, reload, onClose }} />)} />
  );
  return (
    <ResourcePage
      type="rule"
      parent={[busPath(bus), bus]}
      description={rule?.Arn}
      {...{ name, error, status, actions }}
    >
      <Loaded resource={resource} label="Loading the rule">
        {(rule) => (
          <>
            <Card title="Rule" description={rule.Description}>
              <Properties
                entries={[
                  ["Schedule (UTC)", rule.ScheduleExpression ?? "None"],
                  ["Next run", formatNextRun(rule)],
                  ["Role", rule.RoleArn?.split("/").at(-1) ?? "None"],
                ]}
              />
              {rule.EventPattern && <Document label="Event pattern" text={rule.EventPattern} />}
            </Card>
            <Targets {...{ bus, name }} />
          </>
        )}
      </Loaded>
      {dialog}
    </ResourcePage>
  );
}

function Targets({ bus, name }: { bus: string; name: string }) {
  const targets = useResource(name, (signal) => listTargets(bus, name, signal));
  return (
    <Card title="Targets">
      <Loaded resource={targets} label="Loading targets">
        {(rows) =>
          rows.length > 0 ? (
            <DataTable label="Targets" columns={TARGET_COLUMNS} rows={rows} rowKey={({ Id }) => Id} />
          ) : (
            <p class="muted">
              This rule has no targets. Add one with <code>aws events put-targets</code>.
            </p>
          )
        }
      </Loaded>
    </Card>
  );
}
