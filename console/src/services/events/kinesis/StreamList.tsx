import { Waves } from "lucide-preact";
import { Link } from "wouter-preact";
import { useCreateDialog } from "../../../ui/Dialog.tsx";
import { count } from "../../../ui/format.ts";
import { Card, type Column, StatusBadge } from "../../../ui/layout.tsx";
import { Empty } from "../../../ui/states.tsx";
import { ListPage, seconds } from "../common.tsx";
import { detail, detailOrStatus, type ListSource, PagedList, type Row } from "../PagedList.tsx";
import { streamPath } from "../paths.ts";
import { describeStream, listStreams, modeOf, type Stream } from "./api.ts";
import { CreateStreamDialog } from "./dialogs.tsx";

const SOURCE: ListSource<string, Stream> = {
  label: "Kinesis streams",
  noun: "stream",
  filterLabel: "Name contains",
  list: listStreams,
  // Enough to filter the 1,000 streams that a cluster can have.
  requestsMax: 10,
  keyOf: (name) => name,
  describe: describeStream,
  isStale: ({ StreamStatus }) => StreamStatus !== "ACTIVE",
};

const COLUMNS: Column<Row<string, Stream>>[] = [
  { title: "Name", cell: ({ item }) => <Link href={streamPath(item)}>{item}</Link> },
  { title: "Status", cell: detailOrStatus(({ StreamStatus }) => <StatusBadge status={StreamStatus} />) },
  { title: "Mode", cell: detail(modeOf) },
  { title: "Open shards", kind: "number", cell: detail((stream) => count(stream.OpenShardCount)) },
  { title: "Consumers", kind: "number", cell: detail((stream) => count(stream.ConsumerCount)) },
  { title: "Retention", kind: "number", cell: detail((stream) => seconds(stream.RetentionPeriodHours * 3_600)) },
];

export function StreamList() {
  const [create, dialog] = useCreateDialog("Create stream", CreateStreamDialog);
  const empty = (
    <Empty icon={Waves} title="No Kinesis streams yet">
      A stream keeps records in order, for any number of readers. Create one here, or with{" "}
      <code>aws kinesis create-stream</code>.
    </Empty>
  );
  return (
    <ListPage actions={create}>
      <Card>
        <PagedList source={SOURCE} columns={COLUMNS} empty={empty} />
      </Card>
      {dialog}
    </ListPage>
  );
}
