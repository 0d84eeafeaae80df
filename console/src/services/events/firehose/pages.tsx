import { FolderInput, Send } from "lucide-preact";
import { Link } from "wouter-preact";
import { Button } from "../../../ui/controls.tsx";
import { useDialog } from "../../../ui/Dialog.tsx";
import { dateTime } from "../../../ui/format.ts";
import { useResource } from "../../../ui/hooks.ts";
import { Badge, Card, type Column, Properties, StatusBadge } from "../../../ui/layout.tsx";
import { Empty, Loaded, Notice, toast } from "../../../ui/states.tsx";
import { BACKLOG_POLL_MS } from "../backlog.ts";
import { ArnLink, age, ListPage, ResourcePage, seconds } from "../common.tsx";
import { encodeData } from "../data.ts";
import { Excerpt, SendDialog } from "../messages.tsx";
import { detail, detailOrStatus, filteredByName, type ListSource, PagedList, type Row } from "../PagedList.tsx";
import { deliveryStreamPath, nameOf } from "../paths.ts";
import {
  type DeliveryStream,
  describeDeliveryStream,
  destinationOf,
  firehose,
  getLag,
  listDeliveryStreams,
  sourceArnOf,
} from "./api.ts";

const SOURCE: ListSource<string, DeliveryStream> = {
  label: "Firehose streams",
  noun: "stream",
  ...filteredByName(listDeliveryStreams, (name) => name),
  describe: describeDeliveryStream,
  // Each read is an audit event.
  isStale: () => false,
};

const COLUMNS: Column<Row<string, DeliveryStream>>[] = [
  { title: "Name", cell: ({ item }) => <Link href={deliveryStreamPath(item)}>{item}</Link> },
  { title: "Status", cell: detailOrStatus(statusOf) },
  { title: "Source", cell: detail(sourceOf) },
  { title: "Destination", cell: detail((stream) => <Excerpt text={locationOf(stream)} />) },
  { title: "Buffer", cell: detail(bufferOf) },
];

function statusOf({ FailureDescription, DeliveryStreamStatus }: DeliveryStream) {
  return FailureDescription ? (
    <Badge tone="warning">Not delivering</Badge>
  ) : (
    <StatusBadge status={DeliveryStreamStatus} />
  );
}

function sourceOf(stream: DeliveryStream) {
  const arn = sourceArnOf(stream);
  return arn ? <ArnLink arn={arn} /> : "Direct put";
}

function locationOf(stream: DeliveryStream): string {
  const { BucketARN, Prefix = "" } = destinationOf(stream);
  return `s3://${nameOf(BucketARN)}/${Prefix}`;
}

function bufferOf(stream: DeliveryStream): string {
  const { SizeInMBs, IntervalInSeconds } = destinationOf(stream).BufferingHints;
  return `${SizeInMBs} MB or ${seconds(IntervalInSeconds)}`;
}

export function DeliveryStreamList() {
  const empty = (
    <Empty icon={FolderInput} title="No Firehose streams yet">
      A Firehose stream collects records, and writes them to a bucket in batches. Create one with{" "}
      <code>aws firehose create-delivery-stream</code>.
    </Empty>
  );
  return (
    <ListPage>
      <Card>
        <PagedList source={SOURCE} columns={COLUMNS} empty={empty} />
      </Card>
    </ListPage>
  );
}

export function DeliveryStreamPage({ name }: { name: string }) {
  const resource = useResource(name, (signal) => describeDeliveryStream(name, signal));
  const [[dialog, open], { data: stream, error }] = [useDialog(), resource];
  const send = async (text: string) => {
    await firehose("PutRecord", { DeliveryStreamName: name, Record: { Data: encodeData(text) } });
    toast("Put the record");
  };
  const put = (onClose: () => void) => (
    <SendDialog title={`Put a record into ${name}`} submitLabel="Put" label="Data" {...{ send, onClose }} />
  );
  // A stream with a Kinesis source refuses records.
  const actions = stream && !sourceArnOf(stream) && (
    <Button variant="primary" icon={Send} onClick={() => open(put)}>
      Put record
    </Button>
  );
  const status = stream && statusOf(stream);
  return (
    <ResourcePage type="Firehose stream" description={stream?.DeliveryStreamARN} {...{ name, error, status, actions }}>
      <Loaded resource={resource} label="Loading the stream">
        {(stream) => <Settings stream={stream} />}
      </Loaded>
      {dialog}
    </ResourcePage>
  );
}

function Lag({ name }: { name: string }) {
  const lag = useResource(name, (signal) => getLag(name, signal), BACKLOG_POLL_MS);
  return (
    <Card title="Backlog" description="The lag is the age of the oldest record that is not in the bucket yet.">
      <Loaded resource={lag} label="Loading the lag">
        {(data) => <Properties isLarge entries={[["Lag", age(data.OldestAgeSeconds)]]} />}
      </Loaded>
    </Card>
  );
}

function Settings({ stream }: { stream: DeliveryStream }) {
  const { BucketARN, Prefix, CompressionFormat, RoleARN } = destinationOf(stream);
  const description = (
    <>
      The stream writes an object when its buffer reaches the size or the age. Change the destination with{" "}
      <code>aws firehose update-destination</code>.
    </>
  );
  return (
    <>
      {stream.FailureDescription && <Notice tone="warning">{stream.FailureDescription.Details}</Notice>}
      <Lag name={stream.DeliveryStreamName} />
      <Card title="Settings" description={description}>
        <Properties
          entries={[
            ["Source", sourceOf(stream)],
            ["Bucket", nameOf(BucketARN)],
            ["Prefix", Prefix || "None"],
            ["Buffer", bufferOf(stream)],
            ["Compression", CompressionFormat === "UNCOMPRESSED" ? "None" : CompressionFormat],
            ["Role", RoleARN.split("/").at(-1)],
            ["Created", dateTime(stream.CreateTimestamp * 1_000)],
          ]}
        />
      </Card>
    </>
  );
}
