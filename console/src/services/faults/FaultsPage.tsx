// The rules of `stator faults`, with what they have hit.

import { Bug, Plus, Trash2 } from "lucide-preact";
import { admin } from "../../api/admin.ts";
import {
  ClearFaultsRequestSchema,
  type FaultsReply,
  FaultsReplySchema,
  type Hit,
  ListFaultsRequestSchema,
  type RuleStatus,
} from "../../generated/stator/faults_pb.ts";
import { Button } from "../../ui/controls.tsx";
import { useDialog } from "../../ui/Dialog.tsx";
import { count, counted, duration, time } from "../../ui/format.ts";
import { useAction, useResource } from "../../ui/hooks.ts";
import { Badge, Card, type Column, DataTable, Page } from "../../ui/layout.tsx";
import { Empty, ErrorNotice, Loaded, Notice, toast } from "../../ui/states.tsx";
import { AddRuleDialog } from "./AddRuleDialog.tsx";

const POLL_MS = 2_000;
const HITS_MAX = 50;

const RULE_COLUMNS: Column<RuleStatus>[] = [
  { title: "ID", cell: ({ id }) => String(id) },
  { title: "Fault", cell: ({ rule }) => rule?.kind },
  { title: "Selects", cell: ({ description }) => description },
  { title: "Matched", kind: "number", cell: ({ counts }) => count(counts?.matched ?? 0) },
  { title: "Injected", kind: "number", cell: ({ counts }) => count(counts?.injected ?? 0) },
  { title: "Seed", kind: "number", cell: ({ rule }) => String(rule?.seed) },
  {
    title: "Expires in",
    cell: ({ remainingMs }) => (remainingMs > 0 ? duration(remainingMs) : <Badge>Expired</Badge>),
  },
];

const HIT_COLUMNS: Column<Hit & { kind?: string }>[] = [
  { title: "Time", cell: ({ atMs }) => time(atMs) },
  { title: "Fault", cell: ({ kind }) => kind },
  { title: "Table", cell: ({ table }) => table },
  { title: "Target", cell: ({ target }) => target },
  { title: "Match", kind: "number", cell: ({ number }) => count(number) },
  { title: "Node", kind: "number", cell: ({ node }) => String(node) },
];

export default function FaultsPage() {
  const list = (signal: AbortSignal) => admin([ListFaultsRequestSchema, FaultsReplySchema], {}, { signal });
  const faults = useResource("faults", list, POLL_MS);
  const [dialog, open] = useDialog();
  const remove = useAction(async (rules: RuleStatus[]) => {
    await admin([ClearFaultsRequestSchema, FaultsReplySchema], { ids: rules.map(({ id }) => id) });
    toast(`Removed ${counted(rules.length, "rule")}.`);
    faults.reload();
  });
  const { rules = [], kinds = [], disabledNodes } = faults.data ?? {};
  const actions = (
    <>
      <Button icon={Trash2} disabled={rules.length === 0} isBusy={remove.isRunning} onClick={() => remove.run(rules)}>
        Remove all
      </Button>
      <Button
        variant="primary"
        icon={Plus}
        disabled={disabledNodes?.length !== 0}
        onClick={() => open((onClose) => <AddRuleDialog {...{ kinds, onClose }} onAdded={faults.reload} />)}
      >
        Add rule
      </Button>
    </>
  );
  const description = "Test your application against what DynamoDB may do. The rules also hit this console's requests.";
  return (
    <Page title="Faults" {...{ description, actions }}>
      <ErrorNotice error={remove.error} />
      <Loaded resource={faults} label="Loading the rules">
        {(reply) => <Rules reply={reply} onRemove={(rule) => remove.run([rule])} />}
      </Loaded>
      {dialog}
    </Page>
  );
}

function Rules({ reply, onRemove }: { reply: FaultsReply; onRemove: (rule: RuleStatus) => void }) {
  const { rules, disabledNodes, unresponsiveNodes } = reply;
  const hits = rules.flatMap(({ rule, counts }) => counts?.hits.map((hit) => ({ ...hit, kind: rule?.kind })) ?? []);
  const latest = hits.sort((one, other) => Number(other.atMs - one.atMs)).slice(0, HITS_MAX);
  const removal: Column<RuleStatus> = {
    title: "Actions",
    kind: "actions",
    cell: (rule) => (
      <Button
        isSmall
        variant="quiet"
        icon={Trash2}
        aria-label={`Remove rule ${rule.id}`}
        onClick={() => onRemove(rule)}
      />
    ),
  };
  return (
    <>
      {disabledNodes.length > 0 && (
        <Notice tone="info" title="Faults are not allowed">
          <p>
            Start every node with <code>--allow-faults</code>. It is missing on{" "}
            {disabledNodes.length === 1 ? "node" : "nodes"} {disabledNodes.join(", ")}.
          </p>
        </Notice>
      )}
      {unresponsiveNodes.map((node) => (
        <Notice key={node} tone="warning">
          <p>Node {String(node)} does not answer, so its hits are missing.</p>
        </Notice>
      ))}
      <Card>
        {rules.length > 0 ? (
          <DataTable label="Rules" columns={[...RULE_COLUMNS, removal]} rows={rules} rowKey={({ id }) => String(id)} />
        ) : (
          <Empty icon={Bug} title="No fault rules">
            Add a rule, or run your tests with <code>stator faults run --preset all -- COMMAND</code>.
          </Empty>
        )}
      </Card>
      {latest.length > 0 && (
        <Card title="Latest hits">
          <DataTable label="Latest hits" columns={HIT_COLUMNS} rows={latest} rowKey={(_, index) => index} />
        </Card>
      )}
    </>
  );
}
