import { Archive, Trash2 } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { Button, SelectField } from "../../ui/controls.tsx";
import { bytes, counted, dateTime } from "../../ui/format.ts";
import { Badge, type Column, DataTable, Pager, StatusBadge } from "../../ui/layout.tsx";
import { Empty, Loaded } from "../../ui/states.tsx";
import { AGES, type BackupSummary, type Backups } from "./backups.ts";
import { DeleteBackupDialog, RestoreBackupDialog } from "./dialogs.tsx";
import { SECOND } from "./times.ts";

function Name({ backup, tableId = backup.TableId }: { backup: BackupSummary; tableId?: string }) {
  const { BackupName, BackupStatus, TableId } = backup;
  const status = BackupStatus === "DELETED" ? "FAILED" : BackupStatus;
  return (
    <>
      {BackupName} {BackupStatus !== "AVAILABLE" && <StatusBadge status={status} />}{" "}
      {TableId !== tableId && <Badge>From a deleted table</Badge>}
    </>
  );
}

const COLUMNS: Column<BackupSummary>[] = [
  { title: "Created", cell: (backup) => dateTime(backup.BackupCreationDateTime * SECOND) },
  { title: "Expires", cell: ({ BackupExpiryDateTime: at }) => (at ? dateTime(at * SECOND).slice(0, 10) : "Never") },
  { title: "Size", kind: "number", cell: (backup) => bytes(backup.BackupSizeBytes) },
];

type OpenDialog = { toRestore?: BackupSummary; toDelete?: BackupSummary };

function Actions({ backup, setDialog }: { backup: BackupSummary; setDialog: (dialog: OpenDialog) => void }) {
  return (
    <div class="row">
      <Button isSmall disabled={backup.BackupStatus !== "AVAILABLE"} onClick={() => setDialog({ toRestore: backup })}>
        Restore
      </Button>
      <Button
        isSmall
        variant="quiet"
        icon={Trash2}
        aria-label={`Delete backup ${backup.BackupName}`}
        onClick={() => setDialog({ toDelete: backup })}
      />
    </div>
  );
}

interface BackupListProps {
  backups: Backups;
  /** For the list of one table, which also has the backups of earlier tables with its name. */
  tableId?: string;
  /** A first column, for a list of the backups of several tables. */
  tableColumn?: Column<BackupSummary>;
  /** The empty state, which says how to get a backup. */
  children: ComponentChildren;
}

/** One page of backups with their actions, for use in a `Card`. */
export function BackupList({ backups, tableId, tableColumn, children }: BackupListProps) {
  const { resource, age, setAge, page, onPrevious, onNext } = backups;
  const [dialog, setDialog] = useState<OpenDialog>({});
  const close = () => setDialog({});
  const columns: Column<BackupSummary>[] = [
    ...(tableColumn ? [tableColumn] : []),
    { title: "Backup", cell: (backup) => <Name {...{ backup, tableId }} /> },
    ...COLUMNS,
    { title: "Actions", kind: "actions", cell: (backup) => <Actions {...{ backup, setDialog }} /> },
  ];
  const isPartial = Boolean(age || onPrevious || onNext);
  const noMatch = (
    <Empty icon={Archive} title="No backups here">
      {onPrevious ? "Go to the previous page." : "Choose a longer period."}
    </Empty>
  );
  return (
    <>
      {isPartial && (
        <div class="row">
          <SelectField
            label="Created"
            value={age}
            options={AGES.map(([value, text]) => [value, text])}
            onChange={setAge}
          />
        </div>
      )}
      <Loaded resource={resource} label="Loading backups">
        {({ BackupSummaries: rows }) => (
          <>
            {rows.length === 0 && (isPartial ? noMatch : children)}
            {rows.length > 0 && <DataTable label="Backups" {...{ columns, rows }} rowKey={(row) => row.BackupArn} />}
            {(onPrevious || onNext) && (
              <Pager {...{ onPrevious, onNext }}>
                Page {page}: {counted(rows.length, "backup")}, oldest first
              </Pager>
            )}
          </>
        )}
      </Loaded>
      {dialog.toRestore && <RestoreBackupDialog backup={dialog.toRestore} onClose={close} />}
      {dialog.toDelete && <DeleteBackupDialog backup={dialog.toDelete} onDeleted={resource.reload} onClose={close} />}
    </>
  );
}
