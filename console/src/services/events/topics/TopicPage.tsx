import { Plus, Send, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { config } from "../../../api/session.ts";
import { Button } from "../../../ui/controls.tsx";
import { Dialog, useDialog } from "../../../ui/Dialog.tsx";
import { bytes, count } from "../../../ui/format.ts";
import { useResource } from "../../../ui/hooks.ts";
import { Badge, Card, type Column, Properties } from "../../../ui/layout.tsx";
import { Loaded } from "../../../ui/states.tsx";
import { BACKLOG_POLL_MS, backlogEntries } from "../backlog.ts";
import { ArnLink, ResourcePage } from "../common.tsx";
import { Document, PeekCard } from "../messages.tsx";
import { detail, detailOrStatus, type ListSource, PagedList, type Row } from "../PagedList.tsx";
import {
  type Attributes,
  getSubscription,
  getTopic,
  listSubscriptions,
  PEEK_MAX,
  peek,
  type Subscription,
} from "./api.ts";
import { DeleteTopicDialog, PublishDialog, SubscribeDialog, UnsubscribeDialog } from "./dialogs.tsx";

export function TopicPage({ account, name }: { account: string; name: string }) {
  const arn = `arn:aws:sns:${config.region}:${account}:${name}`;
  const topic = useResource(arn, (signal) => getTopic(arn, signal), BACKLOG_POLL_MS);
  const [[dialog, open], { reload }] = [useDialog(), topic];
  const opener = (Dialog: typeof PublishDialog) => () => open((onClose) => <Dialog {...{ arn, reload, onClose }} />);
  const actions = topic.data && (
    <>
      <Button icon={Trash2} onClick={opener(DeleteTopicDialog)}>
        Delete
      </Button>
      <Button variant="primary" icon={Send} onClick={opener(PublishDialog)}>
        Publish message
      </Button>
    </>
  );
  const status = <Badge>{name.endsWith(".fifo") ? "FIFO" : "Standard"}</Badge>;
  return (
    <ResourcePage type="topic" error={topic.error} description={arn} {...{ name, status, actions }}>
      <Loaded resource={topic} label="Loading the topic">
        {(data) => (
          <>
            <Card>
              <Properties
                isLarge
                entries={[
                  ["Subscriptions", count(Number(data.attributes.SubscriptionsConfirmed))],
                  ...backlogEntries(data),
                  ["Size", bytes(data.bytes)],
                ]}
              />
            </Card>
            <Subscriptions arn={arn} onChange={reload} />
            <PeekCard
              title="Backlog"
              description={`Peek shows up to ${PEEK_MAX} waiting deliveries, cut to 4,096 characters.`}
              attemptsTitle="Attempts"
              peek={() => peek(arn)}
            />
          </>
        )}
      </Loaded>
      {dialog}
    </ResourcePage>
  );
}

function Status({ PendingConfirmation }: Attributes) {
  if (PendingConfirmation === "true") return <Badge tone="warning">Pending confirmation</Badge>;
  return <Badge tone="success">Confirmed</Badge>;
}

function DeadLetterQueue({ RedrivePolicy }: Attributes) {
  return RedrivePolicy ? <ArnLink arn={String(JSON.parse(RedrivePolicy).deadLetterTargetArn)} /> : "None";
}

/** A subscription has no known attributes until it is confirmed. */
const confirmed = (cell: Parameters<typeof detail<Attributes>>[0]) =>
  detail((attributes: Attributes) => attributes.PendingConfirmation !== "true" && cell(attributes));

function Subscriptions({ arn, onChange }: { arn: string; onChange: () => void }) {
  const [dialog, open] = useDialog();
  const [version, setVersion] = useState(0);
  const reload = () => {
    setVersion((version) => version + 1);
    onChange();
  };
  const source: ListSource<Subscription, Attributes> = {
    label: "Subscriptions",
    noun: "subscription",
    filterLabel: "Endpoint contains",
    list: (text, token, signal) => listSubscriptions(arn, text, token, signal),
    // Enough to filter the 1,000 subscriptions that a topic can have.
    requestsMax: 10,
    keyOf: (subscription) => subscription.arn ?? subscription.endpoint,
    describe: getSubscription,
    isStale: () => false,
  };
  const filter = ({ FilterPolicy, FilterPolicyScope }: Attributes) => {
    if (!FilterPolicy) return "None";
    const scope = FilterPolicyScope === "MessageBody" ? "body" : "attributes";
    const show = (onClose: () => void) => (
      <Dialog title={`Filter on the message ${scope}`} onClose={onClose}>
        <Document label="Filter policy" text={FilterPolicy} />
      </Dialog>
    );
    return (
      <Button isSmall onClick={() => open(show)}>
        View filter
      </Button>
    );
  };
  const unsubscribe = ({ item: subscription }: Row<Subscription, Attributes>) =>
    subscription.arn && (
      <Button
        isSmall
        onClick={() => open((onClose) => <UnsubscribeDialog {...{ subscription, arn, reload, onClose }} />)}
      >
        Unsubscribe
      </Button>
    );
  const columns: Column<Row<Subscription, Attributes>>[] = [
    { title: "Endpoint", cell: ({ item }) => <ArnLink arn={item.endpoint} /> },
    { title: "Status", cell: detailOrStatus((attributes) => <Status {...attributes} />) },
    { title: "Format", cell: confirmed(({ RawMessageDelivery }) => (RawMessageDelivery === "true" ? "Raw" : "JSON")) },
    { title: "Filter", cell: confirmed(filter) },
    { title: "Dead-letter queue", cell: confirmed((attributes) => <DeadLetterQueue {...attributes} />) },
    { title: "Actions", kind: "actions", cell: unsubscribe },
  ];
  const subscribe = (
    <Button icon={Plus} onClick={() => open((onClose) => <SubscribeDialog {...{ arn, reload, onClose }} />)}>
      Subscribe
    </Button>
  );
  const empty = <p class="muted">This topic has no subscriptions, so it discards its messages.</p>;
  return (
    <>
      <Card title="Subscriptions" actions={subscribe}>
        <PagedList {...{ source, columns, version, empty }} />
      </Card>
      {dialog}
    </>
  );
}
