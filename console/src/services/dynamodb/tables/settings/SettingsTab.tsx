import { useState } from "preact/hooks";
import { useLocation } from "wouter-preact";
import type { TableTabProps } from "../../../../shell/service.ts";
import { Button, CopyButton, TextField } from "../../../../ui/controls.tsx";
import { dateTime } from "../../../../ui/format.ts";
import { Card } from "../../../../ui/layout.tsx";
import { RequestDialog, type TableDialogProps, useDialog } from "../dialogs.tsx";
import { CapacitySetting } from "./capacity.tsx";
import { PolicyCard } from "./policy.tsx";
import { Setting } from "./Setting.tsx";
import { ProtectionSetting, StreamSetting, TimeToLiveSetting } from "./switches.tsx";
import { TagsCard } from "./tags.tsx";

function DeleteTableDialog({ table, onClose }: Omit<TableDialogProps, "reload">) {
  const { TableName } = table;
  const [typed, setTyped] = useState("");
  const [, navigate] = useLocation();
  return (
    <RequestDialog
      table={table}
      title={`Delete table ${TableName}?`}
      submitLabel="Delete table"
      isDestructive
      operation="DeleteTable"
      request={{ TableName }}
      confirmation={`Deleting table ${TableName}`}
      reload={() => navigate("/tables")}
      onClose={onClose}
    >
      <p>All its items and indexes will be deleted. Only a backup can bring them back.</p>
      <TextField
        label={`Type ${TableName} to confirm`}
        required
        // The dot is the only character of a table name that has a meaning in a pattern.
        pattern={TableName.replaceAll(".", "\\.")}
        title={TableName}
        value={typed}
        onChange={setTyped}
      />
    </RequestDialog>
  );
}

export default function SettingsTab(props: TableTabProps) {
  const { table } = props;
  const [dialog, open] = useDialog();
  const isProtected = table.DeletionProtectionEnabled;
  return (
    <>
      <Card title="General">
        <div class="tables-settings">
          <Setting title="ARN" action={<CopyButton text={table.TableArn} />}>
            <code>{table.TableArn}</code>
          </Setting>
          <Setting title="Created">{dateTime(table.CreationDateTime * 1_000)}</Setting>
          <CapacitySetting {...props} />
          <StreamSetting {...props} />
          <TimeToLiveSetting {...props} />
          <ProtectionSetting {...props} />
        </div>
      </Card>
      <TagsCard table={table} />
      <PolicyCard table={table} />
      <Card
        title="Delete table"
        description={isProtected ? "Turn off deletion protection first." : "Deletes the table with all its items."}
        actions={
          <Button
            variant="danger"
            disabled={isProtected}
            onClick={() => open((onClose) => <DeleteTableDialog {...{ table, onClose }} />)}
          >
            Delete table
          </Button>
        }
      />
      {dialog}
    </>
  );
}
