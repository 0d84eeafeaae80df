import { useState } from "preact/hooks";
import { hasCode } from "../../../../api/errors.ts";
import { dynamodb } from "../../../../api/request.ts";
import { config } from "../../../../api/session.ts";
import type { TableDescription } from "../../../../api/types.ts";
import { Editor } from "../../../../ui/Editor.tsx";
import { useResource } from "../../../../ui/hooks.ts";
import { Card } from "../../../../ui/layout.tsx";
import { Loaded } from "../../../../ui/states.tsx";
import { PolicyDocument, PolicyWarnings } from "../../../iam/PolicyDocument.tsx";
import { RequestDialog, type TableDialogProps } from "../dialogs.tsx";
import { PolicyRemoval } from "../PolicyRemoval.tsx";
import { DialogButton } from "./Setting.tsx";

interface StoredPolicy {
  Policy?: string;
  /** Changes name this revision, so that they fail instead of overwriting someone else's change. */
  RevisionId: string;
}

type PolicyDialogProps = TableDialogProps & { stored: StoredPolicy };

async function getPolicy(ResourceArn: string, signal: AbortSignal): Promise<StoredPolicy> {
  try {
    return await dynamodb("GetResourcePolicy", { ResourceArn }, { signal });
  } catch (error) {
    if (hasCode(error, "PolicyNotFoundException")) return { RevisionId: "NO_POLICY" };
    throw error;
  }
}

/** DynamoDB reports a change of an outdated revision as a missing policy. */
function explainConflict(error: unknown): unknown {
  if (!hasCode(error, "PolicyNotFoundException")) return error;
  return new Error("Someone else has changed the policy. Cancel to see the current one, then repeat your change.");
}

/** Returns a starting point: a policy that forbids one user to delete or update the table. */
function examplePolicy({ TableArn }: TableDescription): string {
  const [, partition, , , account] = TableArn.split(":");
  const statement = {
    Effect: "Deny",
    Principal: { AWS: `arn:${partition}:iam::${account}:user/USER_NAME` },
    Action: ["dynamodb:DeleteTable", "dynamodb:UpdateTable"],
    Resource: TableArn,
  };
  return JSON.stringify({ Version: "2012-10-17", Statement: [statement] }, null, 2);
}

function EditPolicyDialog({ table, stored, ...dialog }: PolicyDialogProps) {
  const [policy, setPolicy] = useState(stored.Policy ?? examplePolicy(table));
  return (
    <RequestDialog
      {...dialog}
      table={table}
      title={stored.Policy ? "Edit resource policy" : "Add resource policy"}
      submitLabel="Save"
      isWide
      operation="PutResourcePolicy"
      request={{ ResourceArn: table.TableArn, Policy: policy, ExpectedRevisionId: stored.RevisionId }}
      explainError={explainConflict}
      confirmation="Saved the resource policy"
    >
      <p class="muted">
        An <code>Allow</code> statement adds to the permissions from IAM policies. A <code>Deny</code> statement
        overrides them.
        {config.authentication === "none" && " This node accepts any key, so it stores the policy but denies nothing."}
      </p>
      <Editor label="Policy" language="json" lines={12} value={policy} onChange={setPolicy} />
      <PolicyWarnings text={policy} />
    </RequestDialog>
  );
}

function RemovePolicyDialog({ table, stored, ...dialog }: PolicyDialogProps) {
  return (
    <RequestDialog
      {...dialog}
      table={table}
      title={`Remove the resource policy of ${table.TableName}?`}
      submitLabel="Remove policy"
      isDestructive
      operation="DeleteResourcePolicy"
      request={{ ResourceArn: table.TableArn, ExpectedRevisionId: stored.RevisionId }}
      explainError={explainConflict}
      confirmation="Removed the resource policy"
    >
      <p>Only IAM policies will decide who can use the table.</p>
    </RequestDialog>
  );
}

export function PolicyCard({ table }: { table: TableDescription }) {
  const policy = useResource(table.TableArn, (signal) => getPolicy(table.TableArn, signal));
  const { data: stored, reload } = policy;
  const button = (label: string, Dialog: typeof EditPolicyDialog) => {
    // Cancelling reloads too, so that the next attempt after a conflict starts from the current revision.
    const dialog = (close: () => void) => {
      const onClose = () => {
        close();
        reload();
      };
      return stored && <Dialog {...{ table, stored, reload, onClose }} />;
    };
    return <DialogButton label={label} dialog={dialog} />;
  };
  const actions = stored && (
    <>
      {button(stored.Policy ? "Edit policy" : "Add policy", EditPolicyDialog)}
      {stored.Policy && button("Remove policy", RemovePolicyDialog)}
    </>
  );
  const description = stored && !stored.Policy && "No policy. Only IAM policies decide who can use the table.";
  return (
    <Card title="Resource policy" description={description} actions={actions}>
      <Loaded resource={policy} label="Loading the policy">
        {({ Policy }) => Policy && <PolicyDocument label="Policy document" text={Policy} />}
      </Loaded>
      {!stored && <PolicyRemoval error={policy.error} onRemoved={reload} />}
    </Card>
  );
}
