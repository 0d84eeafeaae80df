// The shapes of the DynamoDB API that several services' pages share.

/** A value in DynamoDB JSON. Numbers and binaries (Base64) are strings, so no digit is lost. */
export type AttributeValue =
  | { S: string }
  | { N: string }
  | { B: string }
  | { BOOL: boolean }
  | { NULL: true }
  | { SS: string[] }
  | { NS: string[] }
  | { BS: string[] }
  | { L: AttributeValue[] }
  | { M: Item };

/** Attribute names are user data and may be "__proto__" or "constructor": use `Object.hasOwn` and `fromEntries`. */
export type Item = Record<string, AttributeValue>;

export type KeyType = "S" | "N" | "B";

export interface KeySchemaElement {
  AttributeName: string;
  KeyType: "HASH" | "RANGE";
}

export interface Throughput {
  ReadCapacityUnits: number;
  WriteCapacityUnits: number;
}

export interface IndexDescription {
  IndexName: string;
  KeySchema: KeySchemaElement[];
  Projection: { ProjectionType: "ALL" | "KEYS_ONLY" | "INCLUDE"; NonKeyAttributes?: string[] };
  /** Absent for local indexes. */
  IndexStatus?: string;
  Backfilling?: boolean;
  ProvisionedThroughput?: Throughput;
  ItemCount?: number;
  IndexSizeBytes?: number;
}

export interface VectorIndexDescription extends Omit<IndexDescription, "KeySchema"> {
  VectorAttribute: { AttributeName: string };
  Dimensions: number;
  SearchSchema?: { AttributeName: string; SearchSchemaElementType: string }[];
}

export type StreamViewType = "KEYS_ONLY" | "NEW_IMAGE" | "OLD_IMAGE" | "NEW_AND_OLD_IMAGES";

/** The reply of DescribeTable. Times are seconds since 1970. */
export interface TableDescription {
  TableName: string;
  TableArn: string;
  TableId: string;
  TableStatus: string;
  CreationDateTime: number;
  KeySchema: KeySchemaElement[];
  AttributeDefinitions: { AttributeName: string; AttributeType: KeyType }[];
  ItemCount: number;
  TableSizeBytes: number;
  BillingModeSummary?: { BillingMode: "PAY_PER_REQUEST" | "PROVISIONED" };
  ProvisionedThroughput?: Throughput;
  GlobalSecondaryIndexes?: IndexDescription[];
  LocalSecondaryIndexes?: IndexDescription[];
  VectorIndexes?: VectorIndexDescription[];
  StreamSpecification?: { StreamEnabled: boolean; StreamViewType?: StreamViewType };
  LatestStreamArn?: string;
  DeletionProtectionEnabled?: boolean;
  /** The replicas in the other regions. */
  Replicas?: { RegionName: string; ReplicaStatus?: string; ReplicaStatusDescription?: string }[];
  MultiRegionConsistency?: "EVENTUAL" | "STRONG";
  GlobalTableWitnesses?: { RegionName: string; WitnessStatus: string }[];
  RestoreSummary?: {
    SourceTableArn?: string;
    SourceBackupArn?: string;
    RestoreDateTime: number;
    RestoreInProgress: boolean;
  };
}
