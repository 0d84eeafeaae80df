import { useState } from "preact/hooks";
import { hasCode } from "../../../api/errors.ts";
import { dynamodb } from "../../../api/request.ts";
import { CopyRequestButton } from "../../../ui/CopyRequest.tsx";
import { Button } from "../../../ui/controls.tsx";
import { FormDialog } from "../../../ui/Dialog.tsx";
import { toast } from "../../../ui/states.tsx";

const OPERATION = "DeleteResourcePolicy";
/** The message is the only source of the table's ARN while DescribeTable is denied. */
const ROOT_DENIAL = /^User: \S+:root is not authorized .* on resource: (\S+:table\/([^/\s]+)) with an explicit deny/;

/** If `error` says that a table's policy denies the root key, offers to remove the policy, which root always may. */
export function PolicyRemoval({ error, onRemoved }: { error: unknown; onRemoved: () => void }) {
  const [isOpen, setOpen] = useState(false);
  const [, ResourceArn, name] = (hasCode(error, "AccessDeniedException") && ROOT_DENIAL.exec(error.message)) || [];
  if (!ResourceArn) return null;
  const submit = async () => {
    await dynamodb(OPERATION, { ResourceArn });
    toast("Removed the resource policy");
    onRemoved();
  };
  return (
    <div>
      <Button onClick={() => setOpen(true)}>Remove policy</Button>
      {isOpen && (
        <FormDialog
          title={`Remove the resource policy of ${name}?`}
          submitLabel="Remove policy"
          isDestructive
          onSubmit={submit}
          onClose={() => setOpen(false)}
          footer={<CopyRequestButton operation={OPERATION} request={{ ResourceArn }} />}
        >
          <p>The whole policy is deleted. Until you add another, only IAM policies decide who can use the table.</p>
        </FormDialog>
      )}
    </div>
  );
}
