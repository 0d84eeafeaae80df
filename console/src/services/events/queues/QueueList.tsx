import { Inbox } from "lucide-preact";
import { Link } from "wouter-preact";
import { useCreateDialog } from "../../../ui/Dialog.tsx";
import { bytes, count } from "../../../ui/format.ts";
import { Card, type Column } from "../../../ui/layout.tsx";
import { Empty } from "../../../ui/states.tsx";
import { age, ListPage } from "../common.tsx";
import { detail, detailOrStatus, type ListSource, PagedList, type Row } from "../PagedList.tsx";
import { queuePath } from "../paths.ts";
import { getQueue, listQueues, type Queue } from "./api.ts";
import { CreateQueueDialog } from "./dialogs.tsx";

const SOURCE: ListSource<string, Queue> = {
  label: "Queues",
  noun: "queue",
  filterLabel: "Name starts with",
  list: listQueues,
  requestsMax: 1,
  keyOf: (name) => name,
  describe: getQueue,
  isStale: () => true,
};

const COLUMNS: Column<Row<string, Queue>>[] = [
  { title: "Name", cell: ({ item }) => <Link href={queuePath(item)}>{item}</Link> },
  { title: "Visible", kind: "number", cell: detailOrStatus((queue) => count(queue.visible)) },
  { title: "In flight", kind: "number", cell: detail((queue) => count(queue.inFlight)) },
  { title: "Delayed", kind: "number", cell: detail((queue) => count(queue.delayed)) },
  { title: "Oldest message", kind: "number", cell: detail((queue) => age(queue.oldestAgeSeconds)) },
  { title: "Size", kind: "number", cell: detail((queue) => bytes(queue.bytes)) },
];

export function QueueList() {
  const [create, dialog] = useCreateDialog("Create queue", CreateQueueDialog);
  const empty = (
    <Empty icon={Inbox} title="No queues yet">
      A queue keeps messages until a receiver has processed them. Create one here, or with{" "}
      <code>aws sqs create-queue</code>.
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
