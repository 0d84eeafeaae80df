import { useState } from "preact/hooks";
import { useLocation } from "wouter-preact";
import { Checkbox, TextField } from "../../ui/controls.tsx";
import { FormDialog } from "../../ui/Dialog.tsx";
import { toast } from "../../ui/states.tsx";
import { callCognito, type Pool, poolPath, type User, type UserId, userPath } from "./api.ts";

export interface UserDialogProps {
  id: UserId;
  /** The name to display. */
  name: string;
  /** Reads the user again. The dialog calls it after the change. */
  reload: () => void;
  onClose: () => void;
}

const TOKENS_NOTE = "An API that checks only a token's signature accepts the token until it expires.";

function PasswordField(props: { label: string; hint?: string; value: string; onChange: (value: string) => void }) {
  return <TextField {...props} type="password" autocomplete="new-password" required />;
}

export function CreateUserDialog({ pool, onClose }: { pool: Pool; onClose: () => void }) {
  const [, navigate] = useLocation();
  const [name, setName] = useState("");
  const [values, setValues] = useState<Record<string, string>>({});
  const [isVerified, setVerified] = useState(false);
  const [isInvited, setInvited] = useState(false);
  const [password, setPassword] = useState("");
  const isEmailName = pool.UsernameAttributes?.includes("email") ?? false;
  const required = (pool.SchemaAttributes ?? []).filter(({ Required }) => Required).map(({ Name }) => Name);
  const others = required.filter((attribute) => attribute !== "sub" && attribute !== "email");
  const create = async () => {
    const attributes = { ...values, email_verified: isVerified ? "true" : "" };
    const { User } = await callCognito<{ User: User }>("AdminCreateUser", {
      UserPoolId: pool.Id,
      Username: isEmailName ? values.email : name,
      UserAttributes: Object.entries(attributes).flatMap(([Name, Value]) => (Value ? [{ Name, Value }] : [])),
      ...(isInvited
        ? { DesiredDeliveryMediums: ["EMAIL"] }
        : { MessageAction: "SUPPRESS", TemporaryPassword: password }),
    });
    toast("Created the user");
    navigate(userPath(pool.Id, User.Username));
  };
  const bind = (attribute: string) => ({
    value: values[attribute] ?? "",
    onChange: (value: string) => setValues((values) => ({ ...values, [attribute]: value })),
  });
  const needsEmail = isEmailName || isInvited || isVerified || required.includes("email");
  return (
    <FormDialog title={`Create a user in ${pool.Name}`} submitLabel="Create user" onSubmit={create} onClose={onClose}>
      {!isEmailName && <TextField label="User name" required value={name} onChange={setName} />}
      <TextField label={needsEmail ? "Email" : "Email (optional)"} required={needsEmail} {...bind("email")} />
      {others.map((attribute) => (
        <TextField key={attribute} label={attribute} required {...bind(attribute)} />
      ))}
      <Checkbox
        label="Mark the address as verified"
        hint="Whoever reads its mail can then reset the password."
        checked={isVerified}
        onChange={setVerified}
      />
      <Checkbox
        label="Send an invitation"
        hint="Mails the user a generated temporary password."
        checked={isInvited}
        onChange={setInvited}
      />
      {!isInvited && (
        <PasswordField
          label="Temporary password"
          hint="The user must replace it at the first sign-in."
          value={password}
          onChange={setPassword}
        />
      )}
    </FormDialog>
  );
}

export function SetPasswordDialog({ id, name, reload, onClose }: UserDialogProps) {
  const [Password, setPassword] = useState("");
  const [isTemporary, setTemporary] = useState(true);
  const set = async () => {
    await callCognito("AdminSetUserPassword", { ...id, Password, Permanent: !isTemporary });
    toast(`Set the password of ${name}`);
    reload();
  };
  return (
    <FormDialog title={`Set the password of ${name}`} submitLabel="Set password" onSubmit={set} onClose={onClose}>
      <PasswordField label="New password" value={Password} onChange={setPassword} />
      <Checkbox
        label="Temporary"
        hint="The user must replace it at the next sign-in."
        checked={isTemporary}
        onChange={setTemporary}
      />
    </FormDialog>
  );
}

/** Returns a dialog that explains an operation which takes only the user, and then calls it. */
function operationDialog(options: {
  operation: string;
  verb: string;
  done: string;
  text: string;
  isDestructive?: true;
}) {
  const { operation, verb, done, text, isDestructive } = options;
  return ({ id, name, reload, onClose }: UserDialogProps) => {
    const onSubmit = async () => {
      await callCognito(operation, id);
      toast(`${done} ${name}`);
      reload();
    };
    return (
      <FormDialog title={`${verb} ${name}?`} submitLabel={`${verb} user`} {...{ isDestructive, onSubmit, onClose }}>
        <p>{text}</p>
      </FormDialog>
    );
  };
}

export const ConfirmDialog = operationDialog({
  operation: "AdminConfirmSignUp",
  verb: "Confirm",
  done: "Confirmed",
  text: "The user can then sign in without entering a code. The address stays unverified.",
});

export const EnableDialog = operationDialog({
  operation: "AdminEnableUser",
  verb: "Enable",
  done: "Enabled",
  text: "The user can then sign in again.",
});

export const DisableDialog = operationDialog({
  operation: "AdminDisableUser",
  verb: "Disable",
  done: "Disabled",
  text: `The user can then neither sign in nor refresh a token. ${TOKENS_NOTE}`,
  isDestructive: true,
});

export const SignOutDialog = operationDialog({
  operation: "AdminUserGlobalSignOut",
  verb: "Sign out",
  done: "Signed out",
  text: `All of the user's refresh tokens will be revoked. ${TOKENS_NOTE}`,
  isDestructive: true,
});

const DeleteDialog = operationDialog({
  operation: "AdminDeleteUser",
  verb: "Delete",
  done: "Deleted",
  text: `The user will be deleted, with all attributes and group memberships. ${TOKENS_NOTE}`,
  isDestructive: true,
});

export function DeleteUserDialog(props: UserDialogProps) {
  const [, navigate] = useLocation();
  return <DeleteDialog {...props} reload={() => navigate(poolPath(props.id.UserPoolId))} />;
}
