import { Globe, Plus, Trash2 } from "lucide-preact";
import { config } from "../../api/session.ts";
import type { TableTabProps } from "../../shell/service.ts";
import { Button, LinkButton } from "../../ui/controls.tsx";
import { useDialog } from "../../ui/Dialog.tsx";
import { useResource } from "../../ui/hooks.ts";
import { Card, type Column, DataTable, StatusBadge } from "../../ui/layout.tsx";
import { Empty, ErrorNotice, Loaded } from "../../ui/states.tsx";
import { AddReplicasDialog, DeleteReplicasDialog } from "./dialogs.tsx";
import { isStrong, listRegions, type OtherRegion, otherRegions } from "./replicas.ts";

const EVENTUAL = "Each region accepts writes on its own. Of two concurrent writes to an item, the later one wins.";
const STRONG = "A write succeeds once two regions have it. Strongly consistent reads see it in every region.";

const COLUMNS: Column<OtherRegion>[] = [
  { title: "Region", cell: ({ name }) => name },
  { title: "Role", cell: ({ isWitness }) => (isWitness ? "Witness: votes, and serves no requests" : "Replica") },
  {
    title: "Status",
    cell: ({ status, problem }) => (
      <>
        <div>
          <StatusBadge status={status} />
        </div>
        {problem && <small class="muted tables-wrap">{problem}</small>}
      </>
    ),
  },
];

/** Returns the names of the linked regions. `stator dev` accepts no links, and refuses ListRegions. */
async function linkedRegions(signal: AbortSignal): Promise<string[]> {
  return config.authentication === "none" ? [] : (await listRegions(signal)).regions.map(({ name }) => name);
}

export default function ReplicasTab(props: TableTabProps) {
  const { table } = props;
  const [dialog, open] = useDialog();
  const linked = useResource("", linkedRegions);
  const others = otherRegions(table);
  const free = (linked.data ?? []).filter((name) => !others.some((other) => other.name === name));
  const add = free.length > 0 && (
    <Button
      variant="primary"
      icon={Plus}
      onClick={() => open((onClose) => <AddReplicasDialog {...props} regions={free} onClose={onClose} />)}
    >
      Add replicas
    </Button>
  );
  const confirmDelete = (regions: OtherRegion[]) =>
    open((onClose) => <DeleteReplicasDialog {...props} {...{ regions, onClose }} />);
  const deleteOne: Column<OtherRegion> = {
    title: "Actions",
    kind: "actions",
    cell: (region) => (
      <Button
        isSmall
        variant="quiet"
        icon={Trash2}
        aria-label={`Delete the replica in ${region.name}`}
        disabled={region.status === "DELETING"}
        onClick={() => confirmDelete([region])}
      />
    ),
  };
  const list = (columns: Column<OtherRegion>[]) => (
    <DataTable label="Other regions" columns={columns} rows={others} rowKey={({ name }) => name} />
  );
  let content = (
    <Card>
      <Loaded resource={linked} label="Contacting the regions">
        {() => (
          <Empty
            icon={Globe}
            title="No replicas"
            action={add || <LinkButton href="/regions">Link a region</LinkButton>}
          >
            A global table has replicas in linked regions, and accepts writes in all of them.
          </Empty>
        )}
      </Loaded>
    </Card>
  );
  if (others.length > 0 && isStrong(table)) {
    const deleteAll = (
      <Button icon={Trash2} disabled={table.TableStatus !== "ACTIVE"} onClick={() => confirmDelete(others)}>
        Delete the other regions
      </Button>
    );
    content = (
      <Card title="Strongly consistent global table" description={STRONG} actions={deleteAll}>
        {list(COLUMNS)}
      </Card>
    );
  } else if (others.length > 0) {
    content = (
      <Card title="Eventually consistent global table" description={EVENTUAL} actions={add}>
        {list([...COLUMNS, deleteOne])}
        <ErrorNotice error={linked.error} />
      </Card>
    );
  }
  return (
    <>
      {content}
      {dialog}
    </>
  );
}
