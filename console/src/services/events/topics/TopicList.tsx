import { Megaphone } from "lucide-preact";
import { Link } from "wouter-preact";
import { useCreateDialog } from "../../../ui/Dialog.tsx";
import { bytes, count } from "../../../ui/format.ts";
import { Card, type Column } from "../../../ui/layout.tsx";
import { Empty } from "../../../ui/states.tsx";
import { BACKLOG_COLUMNS } from "../backlog.ts";
import { ListPage } from "../common.tsx";
import { detail, detailOrStatus, type ListSource, PagedList, type Row } from "../PagedList.tsx";
import { nameOf, topicPath } from "../paths.ts";
import { getTopic, listTopics, type Topic } from "./api.ts";
import { CreateTopicDialog } from "./dialogs.tsx";

const SOURCE: ListSource<string, Topic> = {
  label: "Topics",
  noun: "topic",
  filterLabel: "Name contains",
  list: listTopics,
  // Enough to filter the 10,000 topics that a cluster can have.
  requestsMax: 100,
  keyOf: (arn) => arn,
  describe: getTopic,
  isStale: () => true,
};

const COLUMNS: Column<Row<string, Topic>>[] = [
  { title: "Name", cell: ({ item }) => <Link href={topicPath(item)}>{nameOf(item)}</Link> },
  {
    title: "Subscriptions",
    kind: "number",
    cell: detailOrStatus(({ attributes }) => count(Number(attributes.SubscriptionsConfirmed))),
  },
  ...BACKLOG_COLUMNS,
  { title: "Size", kind: "number", cell: detail((topic) => bytes(topic.bytes)) },
];

export function TopicList() {
  const [create, dialog] = useCreateDialog("Create topic", CreateTopicDialog);
  const empty = (
    <Empty icon={Megaphone} title="No topics yet">
      A topic delivers each message to all its queues, functions and HTTP endpoints. Create one here, or with{" "}
      <code>aws sns create-topic</code>.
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
