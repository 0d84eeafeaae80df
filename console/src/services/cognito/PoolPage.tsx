import { Plus, SearchX, Users } from "lucide-preact";
import { Link } from "wouter-preact";
import { Button, LinkButton, SelectField } from "../../ui/controls.tsx";
import { Dialog, useDialog } from "../../ui/Dialog.tsx";
import { dateTime } from "../../ui/format.ts";
import { useQueryParameter, useResource } from "../../ui/hooks.ts";
import { Card, type Column, Page, Tabs } from "../../ui/layout.tsx";
import { NotFound } from "../../ui/NotFound.tsx";
import { Empty, ErrorNotice } from "../../ui/states.tsx";
import { isNotFound } from "../events/common.tsx";
import { Document } from "../events/messages.tsx";
import { detail, detailOrStatus, type ListSource, PagedList, type Row, WITHOUT_DETAILS } from "../events/PagedList.tsx";
import {
  attributeOf,
  type Client,
  type ClientSummary,
  clientLister,
  getClient,
  getPool,
  poolPath,
  type User,
  userLister,
  userPath,
} from "./api.ts";
import { displayName, GroupList, UserStatus } from "./common.tsx";
import { CreateUserDialog } from "./dialogs.tsx";

const TABS = [
  { path: "users", title: "Users", List: UserList },
  { path: "groups", title: "Groups", List: GroupList },
  { path: "clients", title: "App clients", List: ClientList },
];

/** The attributes to search by. The first is the default. */
const SEARCHABLE = [
  ["email", "Email"],
  ["username", "User name"],
  ["name", "Name"],
  ["sub", "Subject (sub)"],
] as const;

export function PoolPage({ poolId, tab }: { poolId: string; tab: string }) {
  const { data: pool, error, reload } = useResource(poolId, (signal) => getPool(poolId, signal));
  const [dialog, open] = useDialog();
  const List = TABS.find(({ path }) => path === tab)?.List;
  if (!List) return <NotFound />;
  const parents: [string, string][] = [["/user-pools", "User pools"]];
  if (isNotFound(error)) {
    const action = <LinkButton href="/user-pools">Go to user pools</LinkButton>;
    return (
      <Page title={poolId} parents={parents}>
        <Empty icon={SearchX} title="This user pool does not exist" action={action}>
          It may have been deleted. Check its ID.
        </Empty>
      </Page>
    );
  }
  const create = pool && (
    <Button
      variant="primary"
      icon={Plus}
      onClick={() => open((onClose) => <CreateUserDialog {...{ pool, onClose }} />)}
    >
      Create user
    </Button>
  );
  return (
    <Page title={pool?.Name ?? poolId} parents={parents} description={poolId} actions={create}>
      <ErrorNotice error={error} onRetry={reload} />
      <Tabs label="User pool" tabs={TABS.map(({ path, title }) => [poolPath(poolId, path), title])} />
      <Card>
        <List poolId={poolId} />
      </Card>
      {dialog}
    </Page>
  );
}

function UserList({ poolId }: { poolId: string }) {
  const [chosen, setAttribute] = useQueryParameter("by");
  const [attribute] = SEARCHABLE.find(([name]) => name === chosen) ?? SEARCHABLE[0];
  const source: ListSource<User, boolean> = {
    ...WITHOUT_DETAILS,
    label: "Users",
    noun: "user",
    filterLabel: "Starts with",
    filterHint: "The search compares only the start of the selected attribute.",
    list: userLister(poolId, attribute),
    requestsMax: 10,
    keyOf: ({ Username }) => Username,
  };
  const columns: Column<Row<User, boolean>>[] = [
    { title: "User", cell: ({ item }) => <Link href={userPath(poolId, item.Username)}>{displayName(item)}</Link> },
    { title: "Email", cell: ({ item }) => attributeOf(item, "email") ?? "–" },
    { title: "Status", cell: ({ item }) => <UserStatus user={item} /> },
    { title: "Created", cell: ({ item }) => dateTime(item.UserCreateDate * 1_000) },
  ];
  const toolbar = (
    <SelectField label="Search by" isLabelHidden options={SEARCHABLE} value={attribute} onChange={setAttribute} />
  );
  const empty = (
    <Empty icon={Users} title="No users yet">
      Users sign up in your application, or you create them here.
    </Empty>
  );
  return <PagedList {...{ source, columns, toolbar, empty }} scope={attribute} />;
}

function ClientList({ poolId }: { poolId: string }) {
  const [dialog, open] = useDialog();
  const source: ListSource<ClientSummary, Client> = {
    label: "App clients",
    noun: "app client",
    filterLabel: "Name contains",
    list: clientLister(poolId),
    requestsMax: 20,
    keyOf: ({ ClientId }) => ClientId,
    describe: ({ ClientId }, signal) => getClient(poolId, ClientId, signal),
    isStale: () => false,
  };
  const flows = ({ ExplicitAuthFlows = [], AllowedOAuthFlows = [] }: Client) => {
    const names = [...ExplicitAuthFlows, ...AllowedOAuthFlows];
    return names.length > 0 ? names.map((name) => <div key={name}>{name.replace(/^ALLOW_/, "")}</div>) : "Default";
  };
  const secret = ({ ClientSecret }: Client) => {
    if (!ClientSecret) return "None";
    const show = (onClose: () => void) => (
      <Dialog title="Client secret" onClose={onClose}>
        <Document label="Secret" text={ClientSecret} />
      </Dialog>
    );
    return (
      <Button isSmall onClick={() => open(show)}>
        Show secret
      </Button>
    );
  };
  const columns: Column<Row<ClientSummary, Client>>[] = [
    { title: "Name", cell: ({ item }) => item.ClientName },
    { title: "ID", cell: ({ item }) => <code>{item.ClientId}</code> },
    { title: "Flows", cell: detailOrStatus(flows) },
    { title: "Secret", cell: detail(secret) },
  ];
  const empty = (
    <p class="muted">
      Nobody can sign in without an app client. Create one with <code>aws cognito-idp create-user-pool-client</code>.
    </p>
  );
  return (
    <>
      <PagedList {...{ source, columns, empty }} />
      {dialog}
    </>
  );
}
