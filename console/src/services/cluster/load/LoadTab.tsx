import type { TableTabProps } from "../../../shell/service.ts";
import { useTimeRange } from "../../../ui/chart/history.tsx";
import { SelectField } from "../../../ui/controls.tsx";
import { useQueryParameter } from "../../../ui/hooks.ts";
import { Card } from "../../../ui/layout.tsx";
import { HotKeys } from "./HotKeys.tsx";
import { HEAT_MAP_HELP, TableHeatMap } from "./TableHeatMap.tsx";

export default function LoadTab({ table }: TableTabProps) {
  const [parameter, setIndex] = useQueryParameter("index");
  const [spanMs, rangeControl] = useTimeRange();
  const indexes = table.GlobalSecondaryIndexes?.map(({ IndexName }) => IndexName) ?? [];
  const index = indexes.includes(parameter) ? parameter : "";
  const options = ["", ...indexes].map((name) => [name, name ? `Index ${name}` : "Table"] as const);
  const actions = (
    <>
      {indexes.length > 0 && (
        <SelectField label="Table or index" isLabelHidden value={index} options={options} onChange={setIndex} />
      )}
      {rangeControl}
    </>
  );
  return (
    <>
      <Card title="Load by token range" description={HEAT_MAP_HELP} actions={actions}>
        <TableHeatMap table={table.TableName} index={index} spanMs={spanMs} />
      </Card>
      <HotKeys key={index} table={table.TableName} index={index} />
    </>
  );
}
