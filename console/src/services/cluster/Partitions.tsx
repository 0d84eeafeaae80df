import { SearchX } from "lucide-preact";
import { Button, SelectField } from "../../ui/controls.tsx";
import { count, counted } from "../../ui/format.ts";
import { useQueryParameter } from "../../ui/hooks.ts";
import { Card, Pager } from "../../ui/layout.tsx";
import { Empty } from "../../ui/states.tsx";
import { Changes } from "./Changes.tsx";
import { Legend, Matrix } from "./Matrix.tsx";
import { NodeSelect } from "./Nodes.tsx";
import { type Overview, PAGE_SIZE, useFilter } from "./overview.ts";
import { PartitionDetails, useResizeDialog } from "./PartitionDetails.tsx";
import { groupsOf } from "./states.ts";

export function Partitions(props: { overview: Overview; tables: string[]; onChange: () => void }) {
  const { overview, tables, onChange } = props;
  const [filter, setFilter] = useFilter();
  const [selectedId, setSelectedId] = useQueryParameter("partition");
  const [onResize, resizeDialog] = useResizeDialog(onChange);
  const groups = groupsOf(overview);
  const selected = groups.find(({ id }) => String(id) === selectedId);
  const { page } = overview.filter;
  const [offset, total] = [(page - 1) * PAGE_SIZE, Number(overview.reply.selectedPartitions)];
  const tableOptions = [...new Set(["", ...tables, filter.table])].map((name) => [name, name || "All tables"] as const);
  const filters = (
    <>
      <SelectField
        label="Partitions of table"
        isLabelHidden
        value={filter.table}
        options={tableOptions}
        onChange={(table) => setFilter({ table })}
      />
      <NodeSelect
        label="Partitions on node"
        status={overview.status}
        value={filter.node}
        onChange={(node) => setFilter({ node })}
      />
    </>
  );
  const showAll = <Button onClick={() => setFilter({ table: "", node: 0n })}>Show all partitions</Button>;
  const description = "Each column is a partition, as wide as its share of the table. Select one for details.";
  return (
    <Card title="Partitions" description={description} actions={filters}>
      {groups.length === 0 ? (
        <Empty icon={SearchX} title="No partitions match" action={showAll}>
          Choose another table or node.
        </Empty>
      ) : (
        <>
          <Matrix {...{ overview, groups, selected }} onSelect={({ id }) => setSelectedId(String(id))} />
          <Legend />
        </>
      )}
      {groups.length > 0 && total > PAGE_SIZE && (
        <Pager
          onPrevious={page > 1 ? () => setFilter({ page: page - 1 }) : undefined}
          onNext={offset + PAGE_SIZE < total ? () => setFilter({ page: page + 1 }) : undefined}
        >
          {count(offset + 1)}–{count(Math.min(offset + PAGE_SIZE, total))} of {counted(total, "partition")}
        </Pager>
      )}
      {selected && <PartitionDetails {...{ overview, onResize }} group={selected} onClose={() => setSelectedId("")} />}
      <Changes overview={overview} />
      {resizeDialog}
    </Card>
  );
}
