import "../events/events.css";
import "./buckets.css";
import { FolderOpen } from "lucide-preact";
import { Link, Redirect, Route, Switch } from "wouter-preact";
import { useCreateDialog } from "../../ui/Dialog.tsx";
import { dateTime } from "../../ui/format.ts";
import { Card, Page } from "../../ui/layout.tsx";
import { NotFound } from "../../ui/NotFound.tsx";
import { Empty } from "../../ui/states.tsx";
import { filteredByName, type ListSource, PagedList, WITHOUT_DETAILS } from "../events/PagedList.tsx";
import { type Bucket, listBuckets } from "./api.ts";
import { ObjectsPage, PermissionsPage } from "./BucketPage.tsx";
import { CreateBucketDialog } from "./dialogs.tsx";
import { ObjectPage } from "./ObjectPage.tsx";
import { folderPath } from "./paths.ts";

const BUCKETS: ListSource<Bucket, boolean> = {
  ...WITHOUT_DETAILS,
  label: "Buckets",
  noun: "bucket",
  ...filteredByName(listBuckets, ({ name }) => name),
};

export default function BucketsSection() {
  return (
    <div class="buckets">
      <Switch>
        <Route path="/buckets" component={BucketList} />
        <Route path="/buckets/:bucket">{({ bucket }) => <Redirect to={folderPath(bucket)} replace />}</Route>
        <Route path="/buckets/:bucket/objects">{({ bucket }) => <ObjectsPage key={bucket} bucket={bucket} />}</Route>
        <Route path="/buckets/:bucket/permissions">
          {({ bucket }) => <PermissionsPage key={bucket} bucket={bucket} />}
        </Route>
        <Route path="/buckets/:bucket/object">{({ bucket }) => <ObjectPage key={bucket} bucket={bucket} />}</Route>
        <Route component={NotFound} />
      </Switch>
    </div>
  );
}

function BucketList() {
  const [create, dialog] = useCreateDialog("Create bucket", CreateBucketDialog);
  return (
    <Page title="Buckets" description="S3 buckets and their objects." actions={create}>
      <Card>
        <PagedList
          source={BUCKETS}
          columns={[
            { title: "Name", cell: ({ item }) => <Link href={folderPath(item.name)}>{item.name}</Link> },
            { title: "Created", cell: ({ item }) => dateTime(item.createdMs) },
          ]}
          empty={
            <Empty icon={FolderOpen} title="No buckets yet">
              A bucket stores files under keys. Create one here, or with <code>aws s3 mb</code>.
            </Empty>
          }
        />
      </Card>
      {dialog}
    </Page>
  );
}
