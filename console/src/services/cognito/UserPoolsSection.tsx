import "../events/events.css";
import "./user-pools.css";
import { Users } from "lucide-preact";
import { Link, Redirect, Route, Switch } from "wouter-preact";
import { dateTime } from "../../ui/format.ts";
import { Card, Page } from "../../ui/layout.tsx";
import { NotFound } from "../../ui/NotFound.tsx";
import { Empty } from "../../ui/states.tsx";
import { type ListSource, PagedList, WITHOUT_DETAILS } from "../events/PagedList.tsx";
import { listPools, type Pool, poolPath } from "./api.ts";
import { PoolPage } from "./PoolPage.tsx";
import { UserPage } from "./UserPage.tsx";

const POOLS: ListSource<Pool, boolean> = {
  ...WITHOUT_DETAILS,
  label: "User pools",
  noun: "user pool",
  filterLabel: "Name contains",
  list: listPools,
  requestsMax: 20,
  keyOf: ({ Id }) => Id,
};

export default function UserPoolsSection() {
  return (
    <div class="user-pools">
      <Switch>
        <Route path="/user-pools" component={PoolList} />
        <Route path="/user-pools/:poolId">{({ poolId }) => <Redirect to={poolPath(poolId)} replace />}</Route>
        <Route path="/user-pools/:poolId/user">{({ poolId }) => <UserPage key={poolId} poolId={poolId} />}</Route>
        <Route path="/user-pools/:poolId/:tab">
          {({ poolId, tab }) => <PoolPage key={poolId} {...{ poolId, tab }} />}
        </Route>
        <Route component={NotFound} />
      </Switch>
    </div>
  );
}

function PoolList() {
  return (
    <Page title="User pools" description="Cognito user pools, which sign in the users of your applications.">
      <Card>
        <PagedList
          source={POOLS}
          columns={[
            { title: "Name", cell: ({ item }) => <Link href={poolPath(item.Id)}>{item.Name}</Link> },
            { title: "ID", cell: ({ item }) => <code>{item.Id}</code> },
            { title: "Created", cell: ({ item }) => dateTime(item.CreationDate * 1_000) },
          ]}
          empty={
            <Empty icon={Users} title="No user pools yet">
              Create one with Terraform, or run <code>aws cognito-idp create-user-pool</code>.
            </Empty>
          }
        />
      </Card>
    </Page>
  );
}
