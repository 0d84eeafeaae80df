import "./regions.css";
import { Globe } from "lucide-preact";
import { config } from "../../api/session.ts";
import type { LinkedRegion } from "../../generated/stator/admin_pb.ts";
import { count, counted, duration } from "../../ui/format.ts";
import { useResource } from "../../ui/hooks.ts";
import { Badge, Card, Page, Properties } from "../../ui/layout.tsx";
import { Empty, Loaded, Notice, TextWithCode, type Tone } from "../../ui/states.tsx";
import { ConflictsCard } from "./ConflictsCard.tsx";
import { listRegions } from "./replicas.ts";

const POLL_MS = 5_000;

export default function RegionsPage() {
  return (
    <Page title="Regions" description="Linked clusters replicate global tables, which accept writes in every region.">
      {/* `stator dev` accepts no links, and refuses ListRegions. */}
      {config.authentication === "none" ? <SingleRegion /> : <Regions />}
    </Page>
  );
}

function Regions() {
  const resource = useResource("", listRegions, POLL_MS);
  return (
    <Loaded resource={resource} label="Contacting the regions">
      {({ name, regions }) =>
        regions[0] ? (
          <>
            <div class="columns">
              {regions.map((region) => (
                <RegionCard key={region.id} ownName={name} region={region} />
              ))}
            </div>
            <ConflictsCard linkedRegion={regions[0].name} />
          </>
        ) : (
          <SingleRegion />
        )
      }
    </Loaded>
  );
}

function SingleRegion() {
  return (
    <Card>
      <Empty icon={Globe} title={`${config.region} is not linked to another region`}>
        To see two regions on this machine, run <code>stator demo --regions 2</code>.
        <br />
        <br />
        To link two clusters of <code>stator start</code>, run <code>stator regions secret</code> in one and{" "}
        <code>stator regions add</code> in the other.
        <br />
        The steps are in <code>docs/guides/two-regions.md</code>.
      </Empty>
    </Card>
  );
}

function clockDifference(aheadMs: bigint): string {
  if (aheadMs === 0n) return "None";
  return aheadMs > 0 ? `${duration(aheadMs)} ahead` : `${duration(-aheadMs)} behind`;
}

function RegionCard({ ownName, region }: { ownName: string; region: LinkedRegion }) {
  const { name, roundTripUs, problem, unknownPartitions } = region;
  const isReachable = roundTripUs !== undefined;
  let tone: Tone = problem ? "warning" : "success";
  if (!isReachable) tone = "danger";
  return (
    <Card>
      <div class="region-link">
        <div class="region-box">
          <strong>{ownName}</strong>
          <small class="muted">This region</small>
        </div>
        <div class={`region-line ${tone}`}>
          <Badge tone={tone}>{isReachable ? "Connected" : "Unreachable"}</Badge>
          {isReachable && <small class="muted">{duration(Number(roundTripUs) / 1_000)} round trip</small>}
        </div>
        <div class="region-box" title={region.addresses.join(", ")}>
          <h2>{name}</h2>
          <small class="muted">Linked region</small>
        </div>
      </div>
      <Properties
        isLarge
        entries={[
          ["Replication lag", duration(region.lagMs)],
          ["Backlog", counted(region.waitingChanges, "change")],
          ["Replicated tables", count(region.tables)],
          ["Clock difference", isReachable ? clockDifference(region.clockAheadMs) : "Unknown"],
        ]}
      />
      {problem && (
        <Notice tone={tone} title={isReachable ? undefined : `${name} does not respond`}>
          <p>
            <TextWithCode text={problem} />
          </p>
          {!isReachable && (
            <p>Check its nodes and the network. This region keeps serving, and sends the backlog later.</p>
          )}
        </Notice>
      )}
      {unknownPartitions > 0 && (
        <Notice tone="warning">
          <p>
            Lag and backlog omit {counted(unknownPartitions, "partition")} without a response or with a full copy in
            progress.
          </p>
        </Notice>
      )}
    </Card>
  );
}
