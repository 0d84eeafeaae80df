import { SearchX, Trash2 } from "lucide-preact";
import type { ComponentType } from "preact";
import { hasCode } from "../../api/errors.ts";
import { Button, LinkButton } from "../../ui/controls.tsx";
import { useDialog } from "../../ui/Dialog.tsx";
import { dateTime } from "../../ui/format.ts";
import { useQueryParameter, useResource } from "../../ui/hooks.ts";
import { Card, Page, Properties } from "../../ui/layout.tsx";
import { Empty, Loaded } from "../../ui/states.tsx";
import { getPool, getUser, poolPath } from "./api.ts";
import { displayName, GroupList, UserStatus } from "./common.tsx";
import {
  ConfirmDialog,
  DeleteUserDialog,
  DisableDialog,
  EnableDialog,
  SetPasswordDialog,
  SignOutDialog,
  type UserDialogProps,
} from "./dialogs.tsx";

export function UserPage({ poolId }: { poolId: string }) {
  const [name] = useQueryParameter("name");
  const resource = useResource(name, (signal) => getUser({ UserPoolId: poolId, Username: name }, signal));
  const pool = useResource(poolId, (signal) => getPool(poolId, signal)).data;
  const [[dialog, open], { data: user, reload }] = [useDialog(), resource];
  const parents: [string, string][] = [
    ["/user-pools", "User pools"],
    [poolPath(poolId), pool?.Name ?? poolId],
  ];
  const title = user ? displayName(user) : name || "User";
  if (hasCode(resource.error, "UserNotFoundException")) {
    const action = <LinkButton href={poolPath(poolId)}>Go to users</LinkButton>;
    return (
      <Page {...{ title, parents }}>
        <Empty icon={SearchX} title="This user does not exist" action={action}>
          The user may have been deleted. Check the name.
        </Empty>
      </Page>
    );
  }
  // The address may name the user by an alias, which can pass to someone else.
  const id = { UserPoolId: poolId, Username: user?.Username ?? name };
  const opener = (Dialog: ComponentType<UserDialogProps>) => () =>
    open((onClose) => <Dialog {...{ id, reload, onClose }} name={title} />);
  const actions = user && (
    <>
      {user.UserStatus === "UNCONFIRMED" && <Button onClick={opener(ConfirmDialog)}>Confirm</Button>}
      <Button onClick={opener(user.Enabled ? DisableDialog : EnableDialog)}>
        {user.Enabled ? "Disable" : "Enable"}
      </Button>
      <Button onClick={opener(SetPasswordDialog)}>Set password</Button>
      <Button onClick={opener(SignOutDialog)}>Sign out everywhere</Button>
      <Button icon={Trash2} onClick={opener(DeleteUserDialog)}>
        Delete
      </Button>
    </>
  );
  return (
    <Page {...{ title, parents, actions }} status={user && <UserStatus user={user} />}>
      <Loaded resource={resource} label="Loading the user">
        {({ Username, UserCreateDate, UserLastModifiedDate, Attributes = [] }) => (
          <>
            <Card>
              <Properties
                entries={[
                  ["User name", Username],
                  ["Created", dateTime(UserCreateDate * 1_000)],
                  ["Modified", dateTime(UserLastModifiedDate * 1_000)],
                ]}
              />
            </Card>
            <Card title="Attributes">
              <Properties entries={Attributes.map(({ Name, Value }) => [Name, Value])} />
            </Card>
            <Card title="Groups">
              <GroupList poolId={poolId} username={Username} />
            </Card>
          </>
        )}
      </Loaded>
      {dialog}
    </Page>
  );
}
