// The regions of a global table, and the UpdateTable requests that change them.

import { admin } from "../../api/admin.ts";
import type { TableDescription } from "../../api/types.ts";
import { ListRegionsReplySchema, ListRegionsRequestSchema } from "../../generated/stator/admin_pb.ts";

export interface TableRegion {
  name: string;
  isWitness: boolean;
}

export interface OtherRegion extends TableRegion {
  status: string;
  /** Why the replica could not be created. */
  problem?: string;
}

export function listRegions(signal: AbortSignal) {
  return admin([ListRegionsRequestSchema, ListRegionsReplySchema], {}, { signal });
}

export function isStrong(table: TableDescription): boolean {
  return table.MultiRegionConsistency === "STRONG";
}

export function otherRegions({ Replicas = [], GlobalTableWitnesses = [] }: TableDescription): OtherRegion[] {
  return [
    ...Replicas.map(({ RegionName, ReplicaStatus = "ACTIVE", ReplicaStatusDescription }) => ({
      name: RegionName,
      isWitness: false,
      status: ReplicaStatus,
      problem: ReplicaStatusDescription,
    })),
    ...GlobalTableWitnesses.map(({ RegionName, WitnessStatus }) => ({
      name: RegionName,
      isWitness: true,
      status: WitnessStatus,
    })),
  ];
}

/** Returns the request that creates or deletes the table's replicas and witness in all of `regions` at once. */
export function regionsRequest({ TableName }: TableDescription, action: "Create" | "Delete", regions: TableRegion[]) {
  const updates = (isWitness: boolean) =>
    regions.filter((region) => region.isWitness === isWitness).map(({ name }) => ({ [action]: { RegionName: name } }));
  const witnesses = updates(true);
  return { TableName, ReplicaUpdates: updates(false), ...(witnesses[0] && { GlobalTableWitnessUpdates: witnesses }) };
}
