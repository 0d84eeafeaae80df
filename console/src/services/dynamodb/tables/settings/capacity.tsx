import { useState } from "preact/hooks";
import type { TableTabProps } from "../../../../shell/service.ts";
import { counted } from "../../../../ui/format.ts";
import { RequestDialog, type TableDialogProps } from "../dialogs.tsx";
import { BillingModeField, UnitsFields } from "../fields.tsx";
import { capacityOf, capacityRequest, type UnitsDraft } from "../requests.ts";
import { DialogButton, Setting } from "./Setting.tsx";

function CapacityDialog({ table, ...dialog }: TableDialogProps) {
  const [draft, setDraft] = useState(() => capacityOf(table));
  const { TableName, ...changes } = capacityRequest(table, draft);
  return (
    <RequestDialog
      {...dialog}
      table={table}
      title="Edit capacity"
      submitLabel="Save"
      operation="UpdateTable"
      request={{ TableName, ...changes }}
      isUnchanged={!Object.values(changes).some(Boolean)}
      confirmation="Capacity changed"
    >
      <BillingModeField value={draft.billingMode} onChange={(billingMode) => setDraft({ ...draft, billingMode })} />
      {draft.billingMode === "PROVISIONED" && (
        <>
          <fieldset>
            <legend>Table</legend>
            <UnitsFields value={draft.units} onChange={(units) => setDraft({ ...draft, units })} />
          </fieldset>
          {draft.indexes.map(({ name, units }, position) => (
            <fieldset key={name}>
              <legend>Index {name}</legend>
              <UnitsFields
                value={units}
                onChange={(units) => setDraft({ ...draft, indexes: draft.indexes.with(position, { name, units }) })}
              />
            </fieldset>
          ))}
        </>
      )}
      <p class="muted">
        Requests above the capacity are throttled only if the nodes run with{" "}
        <code class="tables-flag">--throttling enforce</code>.
      </p>
    </RequestDialog>
  );
}

function describeUnits({ read, write }: UnitsDraft): string {
  return `${counted(Number(read), "read unit")}, ${counted(Number(write), "write unit")}`;
}

export function CapacitySetting(props: TableTabProps) {
  const { billingMode, units, indexes } = capacityOf(props.table);
  const edit = <DialogButton label="Edit" dialog={(onClose) => <CapacityDialog {...props} onClose={onClose} />} />;
  return (
    <Setting title="Capacity" action={edit}>
      {billingMode === "PAY_PER_REQUEST" ? (
        "On-demand"
      ) : (
        <>
          <p>Provisioned: {describeUnits(units)}</p>
          {indexes.map(({ name, units }) => (
            <p key={name} class="muted">
              Index {name}: {describeUnits(units)}
            </p>
          ))}
        </>
      )}
    </Setting>
  );
}
