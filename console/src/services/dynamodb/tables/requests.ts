// Builds CreateTable and UpdateTable requests from the contents of forms. Undefined members are omitted from the JSON.

import type {
  IndexDescription,
  KeySchemaElement,
  KeyType,
  StreamViewType,
  TableDescription,
  Throughput,
} from "../../../api/types.ts";

export type BillingMode = "PAY_PER_REQUEST" | "PROVISIONED";

/** A key attribute. A sort key with an empty name is absent. */
export interface KeyDraft {
  name: string;
  type: KeyType;
}

export interface UnitsDraft {
  read: string;
  write: string;
}

export interface IndexDraft {
  /** Undefined until the user changes the suggested name. */
  name?: string;
  /** A local index has the table's partition key instead of `partitionKey`. */
  isLocal: boolean;
  partitionKey: KeyDraft;
  sortKey: KeyDraft;
  projection: IndexDescription["Projection"]["ProjectionType"];
  /** The attributes of an INCLUDE projection, separated by commas. */
  included: string;
}

export interface TableDraft {
  name: string;
  partitionKey: KeyDraft;
  sortKey: KeyDraft;
  indexes: IndexDraft[];
  hasRecovery: boolean;
  hasStream: boolean;
  viewType: StreamViewType;
  hasTimeToLive: boolean;
  expiryAttribute: string;
  isProtected: boolean;
  billingMode: BillingMode;
  /** The capacity of the table and of each global index, if it is provisioned. */
  units: UnitsDraft;
}

export interface CapacityDraft {
  billingMode: BillingMode;
  units: UnitsDraft;
  indexes: { name: string; units: UnitsDraft }[];
}

const NAME_LENGTH_MAX = 255;
const EMPTY_KEY: KeyDraft = { name: "", type: "S" };
const DEFAULT_UNITS: UnitsDraft = { read: "5", write: "5" };

export const NEW_INDEX: IndexDraft = {
  isLocal: false,
  partitionKey: EMPTY_KEY,
  sortKey: EMPTY_KEY,
  projection: "ALL",
  included: "",
};

export const NEW_TABLE: TableDraft = {
  name: "",
  partitionKey: EMPTY_KEY,
  sortKey: EMPTY_KEY,
  indexes: [],
  hasRecovery: false,
  // Unlike in AWS's console, because a stream has no records of the changes before it was turned on.
  hasStream: true,
  viewType: "NEW_AND_OLD_IMAGES",
  hasTimeToLive: false,
  expiryAttribute: "",
  isProtected: false,
  billingMode: "PAY_PER_REQUEST",
  units: DEFAULT_UNITS,
};

/** Returns the key attributes that the user enters for an index. */
function ownKeys(index: IndexDraft): KeyDraft[] {
  return (index.isLocal ? [index.sortKey] : [index.partitionKey, index.sortKey]).filter((key) => key.name);
}

/** Returns the key attributes of the table and of its first `indexCount` indexes. */
export function draftKeys(table: TableDraft, indexCount = table.indexes.length): KeyDraft[] {
  const keys = [table.partitionKey, table.sortKey, ...table.indexes.slice(0, indexCount).flatMap(ownKeys)];
  return keys.filter((key) => key.name);
}

export function definedKeys(table: TableDescription): KeyDraft[] {
  return table.AttributeDefinitions.map(({ AttributeName, AttributeType }) => ({
    name: AttributeName,
    type: AttributeType,
  }));
}

/** Returns the name that the user entered, or else a name like AWS's console suggests: "customer-date-index". */
export function indexName(index: IndexDraft): string {
  const prefix = ownKeys(index).map((key) => key.name.replace(/[^\w.-]+/g, "_"));
  return index.name ?? (prefix.length > 0 ? `${prefix.join("-")}-index`.slice(-NAME_LENGTH_MAX) : "");
}

/** An attribute has one type in a table and all its indexes, so the first key with a name determines the type. */
function attributeDefinitions(keys: KeyDraft[]) {
  return keys
    .filter((key, position) => keys.findIndex(({ name }) => name === key.name) === position)
    .map(({ name, type }) => ({ AttributeName: name, AttributeType: type }));
}

function keySchema(partitionKey: KeyDraft, sortKey: KeyDraft): KeySchemaElement[] {
  const hash: KeySchemaElement = { AttributeName: partitionKey.name, KeyType: "HASH" };
  return sortKey.name ? [hash, { AttributeName: sortKey.name, KeyType: "RANGE" }] : [hash];
}

function throughput(units: UnitsDraft): Throughput {
  return { ReadCapacityUnits: Number(units.read), WriteCapacityUnits: Number(units.write) };
}

function indexSpecification(index: IndexDraft, units?: UnitsDraft) {
  const included = index.included.split(",").map((name) => name.trim());
  return {
    IndexName: indexName(index),
    KeySchema: keySchema(index.partitionKey, index.sortKey),
    Projection: {
      ProjectionType: index.projection,
      NonKeyAttributes: index.projection === "INCLUDE" ? included.filter(Boolean) : undefined,
    },
    ProvisionedThroughput: units && throughput(units),
  };
}

/** DynamoDB rejects empty lists of indexes. */
function unlessEmpty<T>(list: T[]): T[] | undefined {
  return list.length > 0 ? list : undefined;
}

export function createTableRequest(table: TableDraft) {
  const { partitionKey, indexes } = table;
  const units = table.billingMode === "PROVISIONED" ? table.units : undefined;
  const global = indexes.filter((index) => !index.isLocal).map((index) => indexSpecification(index, units));
  const local = indexes.filter((index) => index.isLocal).map((index) => indexSpecification({ ...index, partitionKey }));
  return {
    TableName: table.name,
    AttributeDefinitions: attributeDefinitions(draftKeys(table)),
    KeySchema: keySchema(partitionKey, table.sortKey),
    GlobalSecondaryIndexes: unlessEmpty(global),
    LocalSecondaryIndexes: unlessEmpty(local),
    BillingMode: table.billingMode,
    ProvisionedThroughput: units && throughput(units),
    StreamSpecification: table.hasStream ? { StreamEnabled: true, StreamViewType: table.viewType } : undefined,
    DeletionProtectionEnabled: table.isProtected || undefined,
  };
}

/** Returns the UpdateTable request that adds a global index. `units` applies only to a provisioned table. */
export function createIndexRequest(table: TableDescription, index: IndexDraft, units: UnitsDraft) {
  const isProvisioned = capacityOf(table).billingMode === "PROVISIONED";
  const keys = ownKeys(index).map((key) => definedKeys(table).find(({ name }) => name === key.name) ?? key);
  return {
    TableName: table.TableName,
    AttributeDefinitions: attributeDefinitions(keys),
    GlobalSecondaryIndexUpdates: [{ Create: indexSpecification(index, isProvisioned ? units : undefined) }],
  };
}

/** Returns the table's current capacity. An on-demand table gets default units, for a switch to provisioned mode. */
export function capacityOf(table: TableDescription): CapacityDraft {
  const unitsOf = ({ ProvisionedThroughput: units }: TableDescription | IndexDescription) =>
    units?.ReadCapacityUnits
      ? { read: `${units.ReadCapacityUnits}`, write: `${units.WriteCapacityUnits}` }
      : DEFAULT_UNITS;
  const indexes = (table.GlobalSecondaryIndexes ?? []).filter((index) => index.IndexStatus !== "DELETING");
  return {
    // The summary is absent if the table has never been on-demand.
    billingMode: table.BillingModeSummary?.BillingMode ?? "PROVISIONED",
    units: unitsOf(table),
    indexes: indexes.map((index) => ({ name: index.IndexName, units: unitsOf(index) })),
  };
}

/** Returns an UpdateTable request with only the differences, because DynamoDB rejects units that do not change. */
export function capacityRequest(table: TableDescription, next: CapacityDraft) {
  const current = capacityOf(table);
  const isSwitch = next.billingMode !== current.billingMode;
  const isNeeded = (units: UnitsDraft, old?: UnitsDraft) =>
    next.billingMode === "PROVISIONED" &&
    (isSwitch || Number(units.read) !== Number(old?.read) || Number(units.write) !== Number(old?.write));
  const updates = next.indexes
    .filter(({ units }, position) => isNeeded(units, current.indexes[position]?.units))
    .map(({ name, units }) => ({ Update: { IndexName: name, ProvisionedThroughput: throughput(units) } }));
  return {
    TableName: table.TableName,
    BillingMode: isSwitch ? next.billingMode : undefined,
    ProvisionedThroughput: isNeeded(next.units, current.units) ? throughput(next.units) : undefined,
    GlobalSecondaryIndexUpdates: unlessEmpty(updates),
  };
}

export function timeToLiveRequest(table: string, attribute: string, isEnabled: boolean) {
  return { TableName: table, TimeToLiveSpecification: { AttributeName: attribute, Enabled: isEnabled } };
}
