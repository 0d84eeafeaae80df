import "./hot-keys.css";
import { KeyRound } from "lucide-preact";
import { admin } from "../../../api/admin.ts";
import { hasCode } from "../../../api/errors.ts";
import { dynamodb } from "../../../api/request.ts";
import {
  type Contributor,
  Contributor_List,
  type HotPartitionKey,
  type InsightsReply,
  InsightsReplySchema,
  InsightsRequestSchema,
} from "../../../generated/stator/admin_pb.ts";
import { UnresponsiveNodes } from "../../../ui/chart/history.tsx";
import { Button } from "../../../ui/controls.tsx";
import { count } from "../../../ui/format.ts";
import { useAction, useResource } from "../../../ui/hooks.ts";
import { Card, DataTable } from "../../../ui/layout.tsx";
import { Empty, ErrorNotice, Loaded, Notice } from "../../../ui/states.tsx";
import { formatKey } from "../../../ui/values.ts";

const POLL_MS = 10_000;
const KEYS_MAX = 10n;
const RANKINGS = [
  [Contributor_List.ACCESSED_PARTITION_KEYS, "Most accessed partition keys"],
  [Contributor_List.ACCESSED_ITEMS, "Most accessed items"],
  [Contributor_List.THROTTLED_PARTITION_KEYS, "Most throttled partition keys"],
  [Contributor_List.THROTTLED_ITEMS, "Most throttled items"],
] as const;

/** Returns `undefined` if Contributor Insights is disabled and the balancer knows no hot key. */
async function getInsights(table: string, index: string, signal: AbortSignal): Promise<InsightsReply | undefined> {
  try {
    return await admin([InsightsRequestSchema, InsightsReplySchema], { table, index, limit: KEYS_MAX }, { signal });
  } catch (error) {
    if (!hasCode(error, "ValidationException")) throw error;
  }
}

export function HotKeys({ table, index }: { table: string; index: string }) {
  const target = { TableName: table, IndexName: index || undefined };
  const load = async (signal: AbortSignal) => {
    const reply = await getInsights(table, index, signal);
    // A reply with only the balancer's hot keys does not show whether Contributor Insights is enabled.
    if (!reply || reply.contributors.length > 0 || reply.hotKeys.length === 0) return { reply, isEnabled: !!reply };
    const described = await dynamodb<{ ContributorInsightsStatus: string }>("DescribeContributorInsights", target, {
      signal,
    });
    return { reply, isEnabled: described.ContributorInsightsStatus === "ENABLED" };
  };
  const insights = useResource(`${table}/${index}`, load, POLL_MS);
  const update = useAction(async (action: "ENABLE" | "DISABLE") => {
    await dynamodb("UpdateContributorInsights", { ...target, ContributorInsightsAction: action });
    insights.reload();
  });
  const disable = insights.data?.isEnabled && (
    <Button isSmall isBusy={update.isRunning} onClick={() => update.run("DISABLE")}>
      Disable Contributor Insights
    </Button>
  );
  const enable = (
    <Button variant="primary" isBusy={update.isRunning} onClick={() => update.run("ENABLE")}>
      Enable Contributor Insights
    </Button>
  );
  return (
    <Card title="Hot keys" description="Requests in the current and the previous hour." actions={disable}>
      <ErrorNotice error={update.error} />
      <Loaded resource={insights} label="Loading the hot keys">
        {({ reply, isEnabled }) => (
          <>
            <UnresponsiveNodes nodes={reply?.unresponsiveNodes ?? []} />
            <HotPartitionKeys keys={reply?.hotKeys ?? []} />
            {isEnabled ? (
              <Rankings contributors={reply?.contributors ?? []} />
            ) : (
              <Empty icon={KeyRound} title="Contributor Insights is disabled" action={enable}>
                Enable it to see which keys are accessed and throttled most. It counts requests from then on.
              </Empty>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Key({ json }: { json: string }) {
  const text = json ? formatKey(JSON.parse(json)) : "Unknown: only its hash was sampled";
  return (
    <code class="hot-key" title={text}>
      {text}
    </code>
  );
}

function HotPartitionKeys({ keys }: { keys: HotPartitionKey[] }) {
  if (keys.length === 0) return null;
  return (
    <>
      <Notice tone="warning" title="These keys get most of the requests of a hot partition">
        <p>
          No split can divide the load of one key. Spread its items over several partition keys, or cache its reads.
        </p>
      </Notice>
      <DataTable
        label="Keys of hot partitions"
        rows={keys}
        rowKey={(_, index) => index}
        columns={[
          { title: "Partition key", cell: ({ key }) => <Key json={key} /> },
          { title: "Partition", kind: "number", cell: ({ partition }) => String(partition) },
          { title: "Load per second", kind: "number", cell: ({ load }) => count(load) },
        ]}
      />
    </>
  );
}

function Rankings({ contributors }: { contributors: Contributor[] }) {
  if (contributors.length === 0) {
    return (
      <Empty icon={KeyRound} title="No keys counted yet">
        Contributor Insights is enabled. Keys appear here a few seconds after they are read or written.
      </Empty>
    );
  }
  // The counts come from a sketch of fixed size, in which rare keys inherit the counts of the keys that they replace.
  const frequent = contributors.filter(({ requests, maxOvercount }) => requests >= 2n * maxOvercount);
  if (frequent.length === 0) {
    return (
      <Empty icon={KeyRound} title="No key stands out">
        The requests are spread over many keys.
      </Empty>
    );
  }
  const ranking = ([list, title]: (typeof RANKINGS)[number]) => {
    const rows = frequent.filter((contributor) => contributor.list === list);
    const cell = ({ requests, maxOvercount }: Contributor) => (
      <span class="hot-key-count">
        {maxOvercount > 0n && `${count(requests - maxOvercount)}–`}
        {count(requests)}
        <span style={{ "--share": Number(requests) / Number(rows[0]?.requests) }} />
      </span>
    );
    if (rows.length === 0) return null;
    return (
      <DataTable
        key={list}
        label={title}
        rows={rows}
        rowKey={({ key }) => key}
        columns={[
          { title, cell: ({ key }) => <Key json={key} /> },
          { title: "Requests", kind: "number", cell },
        ]}
      />
    );
  };
  return <div class="columns hot-key-rankings">{RANKINGS.map(ranking)}</div>;
}
