import "./cluster.css";
import { FlaskConical, Pause, Play } from "lucide-preact";
import { useState } from "preact/hooks";
import { Link, useLocation } from "wouter-preact";
import { admin } from "../../api/admin.ts";
import { config } from "../../api/session.ts";
import { ListTablesReplySchema, ListTablesRequestSchema } from "../../generated/stator/admin_pb.ts";
import { Button, LinkButton } from "../../ui/controls.tsx";
import { bytes, count, dateTime } from "../../ui/format.ts";
import { useResource } from "../../ui/hooks.ts";
import { Card, Page, Properties } from "../../ui/layout.tsx";
import { NotFound } from "../../ui/NotFound.tsx";
import { Loaded, Notice } from "../../ui/states.tsx";
import { StalledWork } from "./Changes.tsx";
import { HoldDialog } from "./dialogs.tsx";
import { ClusterLoad } from "./load/ClusterLoad.tsx";
import { Nodes } from "./Nodes.tsx";
import { type Overview, useOverview } from "./overview.ts";
import { Partitions } from "./Partitions.tsx";
import { Performance } from "./Performance.tsx";
import { Verdict } from "./Verdict.tsx";

export default function ClusterSection() {
  const [path] = useLocation();
  return /^\/cluster\/?$/.test(path) ? <ClusterPage /> : <NotFound />;
}

function ClusterPage() {
  const overview = useOverview();
  const [dialog, setDialog] = useState<"hold" | "release">();
  const status = overview.data?.status;
  const holdUntilMs = status?.balance?.holdUntilMs;
  const actions = (
    <>
      {status && holdUntilMs === undefined && (
        <Button icon={Pause} onClick={() => setDialog("hold")}>
          Hold for maintenance
        </Button>
      )}
      {config.authentication === "demo" && (
        <LinkButton href="/experiments" variant="primary" icon={FlaskConical}>
          Kill a node in Experiments
        </LinkButton>
      )}
    </>
  );
  const release = (
    <Button isSmall icon={Play} onClick={() => setDialog("release")}>
      Release hold
    </Button>
  );
  const description = status && `${status.region} · Stator ${status.version} · as seen by node ${status.nodeId}`;
  return (
    <Page title="Cluster" description={description} actions={actions}>
      <Loaded resource={overview} label="Loading the cluster">
        {(data) => (
          <>
            {data.reply.health && (
              <Verdict health={data.reply.health}>
                {config.authentication === "demo" && data.status.nodes.some(({ alive }) => !alive) && (
                  <p>
                    <Link href="/experiments">Bring the node back in Experiments</Link>
                  </p>
                )}
              </Verdict>
            )}
            {holdUntilMs !== undefined && (
              <Notice tone="info" title={`Maintenance hold until ${dateTime(holdUntilMs)}`} action={release}>
                <p>Dead nodes are not replaced, and partitions do not move, split or merge by themselves.</p>
              </Notice>
            )}
            {data.status.notices.map((notice) => (
              <Notice key={notice} tone="info">
                {notice}
              </Notice>
            ))}
            <Sections overview={data} reload={overview.reload} />
          </>
        )}
      </Loaded>
      {dialog && (
        <HoldDialog isRelease={dialog === "release"} onDone={overview.reload} onClose={() => setDialog(undefined)} />
      )}
    </Page>
  );
}

function Sections({ overview, reload }: { overview: Overview; reload: () => void }) {
  const { reply, status } = overview;
  const listed = useResource(String(reply.tables), (signal) =>
    admin([ListTablesRequestSchema, ListTablesReplySchema], {}, { signal }),
  );
  // The status names only the tables of its page, but it is available even while the catalog is not.
  const tables = (listed.data ?? status).tables.map(({ name }) => name).filter((name) => !name.includes(":"));
  const up = status.nodes.filter(({ alive }) => alive).length;
  return (
    <>
      <StalledWork status={status} />
      <Card>
        <Properties
          isLarge
          entries={[
            ["Nodes up", `${up} of ${status.nodes.length}`],
            ["Tables", count(reply.tables)],
            ["Partitions", count(reply.partitions)],
            ["Items", count(reply.items)],
            ["Size of items", bytes(reply.bytes)],
          ]}
        />
        <Nodes status={status} onChange={reload} />
      </Card>
      <Partitions overview={overview} tables={tables} onChange={reload} />
      <Performance status={status} />
      <ClusterLoad status={status} tables={tables} />
    </>
  );
}
