import { Bell, File, Folder, FolderOpen, Trash2, Upload } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { Link } from "wouter-preact";
import { Button, LinkButton } from "../../ui/controls.tsx";
import { useDialog } from "../../ui/Dialog.tsx";
import { bytes, dateTime } from "../../ui/format.ts";
import { useQueryParameter, useResource } from "../../ui/hooks.ts";
import { Card, type Column, DataTable, Page, Tabs } from "../../ui/layout.tsx";
import { Empty, Loaded } from "../../ui/states.tsx";
import { seconds } from "../events/common.tsx";
import { type ListSource, PagedList, type Row, WITHOUT_DETAILS } from "../events/PagedList.tsx";
import { bucketPath as notificationsPath } from "../events/paths.ts";
import { PolicyDocument } from "../iam/PolicyDocument.tsx";
import { type CorsRule, type Entry, getCorsRules, getPolicy, listEntries } from "./api.ts";
import { DeleteBucketDialog, UploadDialog } from "./dialogs.tsx";
import { folderLinks, folderOf, folderPath, objectPath } from "./paths.ts";

const lines = (texts: string[]) => (texts.length > 0 ? texts.map((text) => <div key={text}>{text}</div>) : "–");

const CORS_COLUMNS: Column<CorsRule>[] = [
  { title: "Origins", cell: ({ origins }) => lines(origins) },
  { title: "Methods", cell: ({ methods }) => methods.join(", ") },
  { title: "Request headers", cell: ({ headers }) => lines(headers) },
  { title: "Exposed headers", cell: ({ exposedHeaders }) => lines(exposedHeaders) },
  { title: "Maximum age", kind: "number", cell: ({ maxAgeSeconds }) => (maxAgeSeconds ? seconds(maxAgeSeconds) : "–") },
];

function Frame({ bucket, children }: { bucket: string; children: ComponentChildren }) {
  const [dialog, open] = useDialog();
  const actions = (
    <>
      <LinkButton href={notificationsPath(bucket)} icon={Bell}>
        Notifications
      </LinkButton>
      <Button icon={Trash2} onClick={() => open((onClose) => <DeleteBucketDialog {...{ bucket, onClose }} />)}>
        Delete bucket
      </Button>
    </>
  );
  const tabs: [string, string][] = [
    [folderPath(bucket), "Objects"],
    [`/buckets/${bucket}/permissions`, "Permissions"],
  ];
  return (
    <Page title={bucket} parents={[["/buckets", "Buckets"]]} actions={actions}>
      <Tabs label="Bucket" tabs={tabs} />
      {children}
      {dialog}
    </Page>
  );
}

function entryColumns(bucket: string, folder: string): Column<Row<Entry, boolean>>[] {
  const name = ({ key, object }: Entry) => (
    <Link class="buckets-entry" href={object ? objectPath(bucket, key) : folderPath(bucket, key)}>
      {object ? <File size={16} /> : <Folder size={16} />}
      {/* Some tools store an object under the folder's own key. */}
      <span>{key.slice(folder.length) || "(this folder)"}</span>
    </Link>
  );
  return [
    { title: "Name", cell: ({ item }) => name(item) },
    { title: "Size", kind: "number", cell: ({ item }) => (item.object ? bytes(item.object.bytes) : "–") },
    { title: "Modified", cell: ({ item }) => (item.object ? dateTime(item.object.modifiedMs) : "–") },
  ];
}

export function ObjectsPage({ bucket }: { bucket: string }) {
  const folder = folderOf(useQueryParameter("prefix")[0]);
  const [[dialog, open], [version, setVersion]] = [useDialog(), useState(0)];
  const reload = () => setVersion((version) => version + 1);
  const source: ListSource<Entry, boolean> = {
    ...WITHOUT_DETAILS,
    label: "Objects",
    noun: "name",
    filterLabel: "Name starts with",
    list: (text, token, signal) => listEntries(bucket, folder + text, token, signal),
    requestsMax: 3,
    keyOf: ({ key }) => key,
  };
  const empty = (
    <Empty icon={FolderOpen} title="No objects here">
      Upload files here, or with <code>aws s3 cp</code>.
    </Empty>
  );
  const upload = (onClose: () => void) => <UploadDialog {...{ bucket, folder, reload, onClose }} />;
  return (
    <Frame bucket={bucket}>
      <Card>
        <div class="row spread no-wrap">
          <nav class="breadcrumbs" aria-label="Folders">
            {folderLinks(bucket, folder).map(([href, text]) => (
              <Link key={href} href={href}>
                {text}
              </Link>
            ))}
          </nav>
          <Button variant="primary" icon={Upload} onClick={() => open(upload)}>
            Upload
          </Button>
        </div>
        <PagedList {...{ source, version, empty }} columns={entryColumns(bucket, folder)} scope={folder} />
      </Card>
      {dialog}
    </Frame>
  );
}

export function PermissionsPage({ bucket }: { bucket: string }) {
  const policy = useResource(bucket, (signal) => getPolicy(bucket, signal));
  const cors = useResource(bucket, (signal) => getCorsRules(bucket, signal));
  const changeWith = (command: string) => (
    <>
      Change this with <code>aws s3api {command}</code>.
    </>
  );
  return (
    <Frame bucket={bucket}>
      <Card title="Policy" description={changeWith("put-bucket-policy")}>
        <Loaded resource={policy} label="Loading the policy">
          {(text) =>
            text ? (
              <PolicyDocument label="Bucket policy" text={text} />
            ) : (
              <p class="muted">This bucket has no policy, so only the policies of users and roles apply.</p>
            )
          }
        </Loaded>
      </Card>
      <Card title="CORS rules" description={changeWith("put-bucket-cors")}>
        <Loaded resource={cors} label="Loading the CORS rules">
          {(rules) =>
            rules.length > 0 ? (
              <DataTable label="CORS rules" columns={CORS_COLUMNS} rows={rules} rowKey={(_, index) => index} />
            ) : (
              <p class="muted">This bucket has no CORS rules, so scripts of other sites cannot read its responses.</p>
            )
          }
        </Loaded>
      </Card>
    </Frame>
  );
}
