// Sample events for test calls: https://docs.aws.amazon.com/lambda/latest/dg/with-ddb.html

export type EventName = "INSERT" | "MODIFY" | "REMOVE";

/** Returns the event that a stream with both images sends for one change, in the function's region and account. */
export function streamEvent(eventName: EventName, functionArn: string, nowMs: number): object {
  const [, partition, , region, account] = functionArn.split(":");
  const Keys = { id: { S: "order-1" } };
  const image = (amount: string) => ({ ...Keys, customer: { S: "Ada" }, amount: { N: amount } });
  const record = {
    eventName,
    dynamodb: {
      Keys,
      OldImage: eventName === "INSERT" ? undefined : image("30"),
      NewImage: eventName === "REMOVE" ? undefined : image("42"),
      ApproximateCreationDateTime: Math.floor(nowMs / 1_000),
      SequenceNumber: "100000000000000000001",
      SizeBytes: 59,
      StreamViewType: "NEW_AND_OLD_IMAGES",
    },
    eventID: "c4ca4238a0b923820dcc509a6f75849b",
    eventVersion: "1.1",
    eventSource: "aws:dynamodb",
    eventSourceARN: `arn:${partition}:dynamodb:${region}:${account}:table/orders/stream/2025-01-01T00:00:00.000`,
    awsRegion: region,
  };
  return { Records: [record] };
}
