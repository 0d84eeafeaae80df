import { Download, SearchX, Trash2 } from "lucide-preact";
import { hasCode } from "../../api/errors.ts";
import { Button } from "../../ui/controls.tsx";
import { useDialog } from "../../ui/Dialog.tsx";
import { bytes, dateTime } from "../../ui/format.ts";
import { useAction, useQueryParameter, useResource } from "../../ui/hooks.ts";
import { Card, Page, Properties } from "../../ui/layout.tsx";
import { Empty, ErrorNotice, Loaded } from "../../ui/states.tsx";
import { downloadUrl, getObjectTags, headObject } from "./api.ts";
import { DeleteObjectDialog } from "./dialogs.tsx";
import { folderLinks, folderOf } from "./paths.ts";

const USER_METADATA = "x-amz-meta-";
/** The headers that S3 stores with an object. */
const STORED_HEADERS = [
  "Content-Type",
  "ETag",
  "Cache-Control",
  "Content-Disposition",
  "Content-Encoding",
  "Content-Language",
  "Expires",
];

/** Shows an object's metadata. The page never reads its content, which the browser downloads by itself. */
export function ObjectPage({ bucket }: { bucket: string }) {
  const [key] = useQueryParameter("key");
  const [folder, [dialog, open]] = [folderOf(key), useDialog()];
  const name = key.slice(folder.length);
  const head = useResource(key, (signal) => headObject(bucket, key, signal));
  const download = useAction(async () => {
    // The browser would report a failed download without its reason.
    await headObject(bucket, key);
    Object.assign(document.createElement("a"), { href: downloadUrl(bucket, key), download: name }).click();
  });
  const parents: [string, string][] = [["/buckets", "Buckets"], ...folderLinks(bucket, folder)];
  const frame = { title: name || key || "Object", parents, description: `s3://${bucket}/${key}` };
  if (hasCode(head.error, "NoSuchKey")) {
    return (
      <Page {...frame}>
        <Empty icon={SearchX} title="This object does not exist">
          It may have been deleted. Check its key.
        </Empty>
      </Page>
    );
  }
  const remove = (onClose: () => void) => <DeleteObjectDialog {...{ bucket, onClose }} objectKey={key} />;
  const actions = (
    <>
      <Button icon={Trash2} onClick={() => open(remove)}>
        Delete
      </Button>
      <Button variant="primary" icon={Download} isBusy={download.isRunning} onClick={download.run}>
        Download
      </Button>
    </>
  );
  return (
    <Page {...frame} actions={actions}>
      <ErrorNotice error={download.error} />
      <Loaded resource={head} label="Loading the object">
        {(headers) => (
          <>
            <Metadata headers={headers} />
            <Tags bucket={bucket} objectKey={key} />
          </>
        )}
      </Loaded>
      {dialog}
    </Page>
  );
}

function Metadata({ headers }: { headers: Headers }) {
  const stored = STORED_HEADERS.filter((name) => headers.has(name));
  const own = [...headers].filter(([name]) => name.startsWith(USER_METADATA));
  return (
    <>
      <Card>
        <Properties
          entries={[
            ["Size", bytes(Number(headers.get("content-length")))],
            ["Modified", dateTime(Date.parse(headers.get("last-modified") ?? ""))],
            ...stored.map((name): [string, string | null] => [name, headers.get(name)]),
          ]}
        />
      </Card>
      <Card title="User metadata">
        <Pairs entries={own.map(([name, value]) => [name.slice(USER_METADATA.length), value])} />
      </Card>
    </>
  );
}

function Tags({ bucket, objectKey }: { bucket: string; objectKey: string }) {
  const tags = useResource(objectKey, (signal) => getObjectTags(bucket, objectKey, signal));
  return (
    <Card title="Tags">
      <Loaded resource={tags} label="Loading the tags">
        {(entries) => <Pairs entries={entries} />}
      </Loaded>
    </Card>
  );
}

function Pairs({ entries }: { entries: [string, string][] }) {
  return entries.length > 0 ? <Properties entries={entries} /> : <p class="muted">None</p>;
}
