// The dialogs that create, restore and delete a backup.

import { useState } from "preact/hooks";
import { useLocation } from "wouter-preact";
import { dynamodb } from "../../api/request.ts";
import { now } from "../../api/session.ts";
import { CopyRequestButton } from "../../ui/CopyRequest.tsx";
import { CopyButton } from "../../ui/controls.tsx";
import { Dialog, FormDialog } from "../../ui/Dialog.tsx";
import { dateTime } from "../../ui/format.ts";
import { CodeBlock } from "../../ui/layout.tsx";
import { toast } from "../../ui/states.tsx";
import { tablePath } from "../dynamodb/tables/api.ts";
import { NameField } from "../dynamodb/tables/fields.tsx";
import type { BackupSummary } from "./backups.ts";
import { suggestName } from "./names.ts";
import { SETTINGS_NOTE } from "./restore.tsx";
import { SECOND } from "./times.ts";

export function CreateBackupDialog(props: { table: string; onCreated: () => void; onClose: () => void }) {
  const [name, setName] = useState(() => suggestName(props.table, now()));
  const request = { TableName: props.table, BackupName: name };
  const submit = async () => {
    await dynamodb("CreateBackup", request);
    toast(`Started backup ${name}`);
    props.onCreated();
  };
  return (
    <FormDialog
      title={`Back up ${props.table}`}
      submitLabel="Create backup"
      onSubmit={submit}
      onClose={props.onClose}
      footer={<CopyRequestButton operation="CreateBackup" request={request} />}
    >
      <NameField
        label="Backup name"
        hint="The table keeps serving. The backup is kept until you delete it."
        value={name}
        onChange={setName}
      />
    </FormDialog>
  );
}

export function RestoreBackupDialog({ backup, onClose }: { backup: BackupSummary; onClose: () => void }) {
  const [, navigate] = useLocation();
  const createdMs = backup.BackupCreationDateTime * SECOND;
  const [name, setName] = useState(
    backup.BackupType === "SYSTEM" ? backup.TableName : suggestName(backup.TableName, createdMs),
  );
  const request = { BackupArn: backup.BackupArn, TargetTableName: name };
  const submit = async () => {
    await dynamodb("RestoreTableFromBackup", request);
    navigate(tablePath(name));
  };
  return (
    <FormDialog
      title={`Restore ${backup.BackupName}`}
      submitLabel="Restore to new table"
      onSubmit={submit}
      onClose={onClose}
      footer={<CopyRequestButton operation="RestoreTableFromBackup" request={request} />}
    >
      <p>
        This creates a new table from {backup.TableName} as it was at {dateTime(createdMs)}. No other table changes.
      </p>
      <NameField label="New table name" hint={SETTINGS_NOTE} value={name} onChange={setName} />
    </FormDialog>
  );
}

export function DeleteBackupDialog(props: { backup: BackupSummary; onDeleted: () => void; onClose: () => void }) {
  const { BackupArn, BackupName, BackupType, BackupCreationDateTime, TableName } = props.backup;
  if (BackupType === "SYSTEM") {
    const command = `stator backup delete ${BackupArn.split("/").at(-1)}`;
    return (
      <Dialog title={`Delete backup ${BackupName}`} onClose={props.onClose}>
        <p>
          As in DynamoDB, clients cannot delete the last backup of a deleted table. It expires by itself. To delete it
          now, run this on a node's machine, with <code>--data</code> and the node's data directory:
        </p>
        <CodeBlock label="Command">{command}</CodeBlock>
        <div class="row">
          <CopyButton text={command} />
        </div>
      </Dialog>
    );
  }
  const submit = async () => {
    await dynamodb("DeleteBackup", { BackupArn });
    toast(`Deleted backup ${BackupName}`);
    props.onDeleted();
  };
  return (
    <FormDialog
      title={`Delete backup ${BackupName}?`}
      submitLabel="Delete backup"
      isDestructive
      onSubmit={submit}
      onClose={props.onClose}
    >
      <p>
        This permanently deletes the backup of {TableName} from {dateTime(BackupCreationDateTime * SECOND)}. No table
        changes.
      </p>
    </FormDialog>
  );
}
