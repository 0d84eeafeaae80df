// The Firehose operations that the console calls: https://docs.aws.amazon.com/firehose/latest/APIReference/

import { jsonClient } from "../../../api/request.ts";

/** The most names that ListDeliveryStreams returns. It exceeds the number of streams that a cluster can have. */
const LIST_LIMIT = 10_000;

export const firehose = jsonClient("firehose", "Firehose_20150804", "1.1");

interface S3Destination {
  BucketARN: string;
  Prefix?: string;
  BufferingHints: { SizeInMBs: number; IntervalInSeconds: number };
  CompressionFormat: string;
  RoleARN: string;
}

export interface DeliveryStream {
  DeliveryStreamName: string;
  DeliveryStreamARN: string;
  DeliveryStreamStatus: string;
  /** It is present while the stream does not deliver. */
  FailureDescription?: { Details: string };
  /** In seconds since 1970. */
  CreateTimestamp: number;
  Source?: { KinesisStreamSourceDescription?: { KinesisStreamARN: string } };
  Destinations: [{ ExtendedS3DestinationDescription: S3Destination }];
}

/** Returns the ARN of the Kinesis stream that is the source, or `undefined` if clients put the records. */
export const sourceArnOf = ({ Source }: DeliveryStream) => Source?.KinesisStreamSourceDescription?.KinesisStreamARN;
export const destinationOf = (stream: DeliveryStream) => stream.Destinations[0].ExtendedS3DestinationDescription;

/** Returns the names of all Firehose streams, or of those of one type. */
export async function listDeliveryStreams(signal: AbortSignal, DeliveryStreamType?: string): Promise<string[]> {
  type Reply = { DeliveryStreamNames: string[] };
  const request = { DeliveryStreamType, Limit: LIST_LIMIT };
  return (await firehose<Reply>("ListDeliveryStreams", request, { signal })).DeliveryStreamNames;
}

export const listKinesisReaders = (signal: AbortSignal) => listDeliveryStreams(signal, "KinesisStreamAsSource");

export async function describeDeliveryStream(DeliveryStreamName: string, signal: AbortSignal) {
  type Reply = { DeliveryStreamDescription: DeliveryStream };
  const reply = await firehose<Reply>("DescribeDeliveryStream", { DeliveryStreamName }, { signal });
  return reply.DeliveryStreamDescription;
}

/** Returns the age of the oldest record that is not in the bucket yet. It is absent if no record is waiting. */
export function getLag(DeliveryStreamName: string, signal: AbortSignal) {
  return firehose<{ OldestAgeSeconds?: number }>("StatorInspectDeliveryStream", { DeliveryStreamName }, { signal });
}
