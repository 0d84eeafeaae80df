import { useState } from "preact/hooks";
import { config } from "../../api/session.ts";
import { Checkbox, SelectField } from "../../ui/controls.tsx";
import { ConfirmNameField } from "../../ui/Dialog.tsx";
import { RequestDialog, type TableDialogProps } from "../dynamodb/tables/dialogs.tsx";
import { isStrong, otherRegions, regionsRequest, type TableRegion } from "./replicas.ts";

const CONSISTENCIES = [
  ["EVENTUAL", "Eventual"],
  ["STRONG", "Strong"],
] as const;

const HINTS = {
  EVENTUAL: "Writes wait for no other region. The table stays available while its items are copied.",
  STRONG: "Writes wait for a second region. The table must be empty, and cannot have transactions or time to live.",
};

const listNames = (regions: TableRegion[]) => regions.map(({ name }) => name).join(" and ");
const options = (names: string[]) => names.map((name) => [name, name] as const);

/** `regions` are the linked regions that have no replica of the table. There must be at least one. */
export function AddReplicasDialog({ regions, ...dialog }: TableDialogProps & { regions: string[] }) {
  const [consistency, setConsistency] = useState<keyof typeof HINTS>("EVENTUAL");
  const [second, setSecond] = useState(regions[0] ?? "");
  const [chosenThird, setThird] = useState("");
  const [isWitness, setWitness] = useState(false);
  const remaining = regions.filter((name) => name !== second);
  const third = remaining.includes(chosenThird) ? chosenThird : remaining[0];
  const hasChoice = third !== undefined && otherRegions(dialog.table).length === 0;
  const hasThird = hasChoice && consistency === "STRONG";
  const added = [{ name: second, isWitness: false }, ...(hasThird ? [{ name: third, isWitness }] : [])];
  return (
    <RequestDialog
      {...dialog}
      title="Add replicas"
      submitLabel="Add replicas"
      operation="UpdateTable"
      request={{
        ...regionsRequest(dialog.table, "Create", added),
        ...(hasThird && { MultiRegionConsistency: "STRONG" }),
      }}
      confirmation={`Adding ${listNames(added)}`}
    >
      <SelectField
        label="Consistency"
        hint={
          hasChoice ? HINTS[consistency] : "Strong consistency needs two linked regions and a table without replicas."
        }
        disabled={!hasChoice}
        value={consistency}
        options={CONSISTENCIES}
        onChange={setConsistency}
      />
      <SelectField label="Region" value={second} options={options(regions)} onChange={setSecond} />
      {hasThird && (
        <>
          <SelectField label="Third region" value={third} options={options(remaining)} onChange={setThird} />
          <Checkbox
            label={`Make ${third} a witness`}
            hint="A witness stores all items and votes on writes, but has no table that clients can use."
            checked={isWitness}
            onChange={setWitness}
          />
        </>
      )}
    </RequestDialog>
  );
}

export function DeleteReplicasDialog({ regions, ...dialog }: TableDialogProps & { regions: TableRegion[] }) {
  const { table } = dialog;
  return (
    <RequestDialog
      {...dialog}
      title={`Delete ${table.TableName} in ${listNames(regions)}?`}
      submitLabel="Delete"
      isDestructive
      operation="UpdateTable"
      request={regionsRequest(table, "Delete", regions)}
      confirmation={`Deleting ${table.TableName} in ${listNames(regions)}`}
    >
      <p>
        Clients there can no longer use the table. It keeps all its items in {config.region}.
        {isStrong(table) &&
          " It becomes an ordinary table, and only an empty one can become strongly consistent again."}
      </p>
      <ConfirmNameField name={table.TableName} />
    </RequestDialog>
  );
}
