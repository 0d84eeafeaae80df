// The parts that the pages of a pool and of a user share.

import { words } from "../../ui/format.ts";
import { Badge, type Column } from "../../ui/layout.tsx";
import { type ListSource, PagedList, type Row, WITHOUT_DETAILS } from "../events/PagedList.tsx";
import { attributeOf, type Group, groupLister, type User } from "./api.ts";

const GROUP_COLUMNS: Column<Row<Group, boolean>>[] = [
  { title: "Name", cell: ({ item }) => item.GroupName },
  { title: "Description", cell: ({ item }) => <span class="events-excerpt">{item.Description || "–"}</span> },
  { title: "Precedence", kind: "number", cell: ({ item }) => item.Precedence ?? "–" },
];

/** Returns the user's address if the pool has generated the name, which is then the same as `sub`. */
export function displayName(user: User): string {
  return (user.Username === attributeOf(user, "sub") && attributeOf(user, "email")) || user.Username;
}

export function UserStatus({ user }: { user: User }) {
  return (
    <span class="row no-wrap">
      <Badge tone={user.UserStatus === "CONFIRMED" ? "success" : "warning"}>{words(user.UserStatus)}</Badge>
      {!user.Enabled && <Badge tone="danger">Disabled</Badge>}
    </span>
  );
}

/** Lists the groups of a pool, or those of one user. */
export function GroupList({ poolId, username }: { poolId: string; username?: string }) {
  const source: ListSource<Group, boolean> = {
    ...WITHOUT_DETAILS,
    label: "Groups",
    noun: "group",
    filterLabel: "Name contains",
    list: groupLister(poolId, username),
    requestsMax: 20,
    keyOf: ({ GroupName }) => GroupName,
  };
  const [state, command] =
    username === undefined
      ? ["This pool has no groups. Create one", "create-group"]
      : ["This user is in no group. Add the user to one", "admin-add-user-to-group"];
  const empty = (
    <p class="muted">
      {state} with <code>aws cognito-idp {command}</code>.
    </p>
  );
  return <PagedList source={source} columns={GROUP_COLUMNS} scope={username} empty={empty} />;
}
