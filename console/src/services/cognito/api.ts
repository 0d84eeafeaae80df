// The signed operations of user pools. Times are seconds since 1970.
// https://docs.aws.amazon.com/cognito-user-identity-pools/latest/APIReference/

import { jsonClient } from "../../api/request.ts";
import { encodeQuery } from "../../api/sigv4.ts";
import { type Batch, PAGE_SIZE } from "../events/pages.ts";

export const callCognito = jsonClient("cognito-idp", "AWSCognitoIdentityProviderService", "1.1");

/** The most entries that a list operation returns at once. */
const BATCH_SIZE = 60;

export const poolPath = (poolId: string, tab = "users") => `/user-pools/${poolId}/${tab}`;
export const userPath = (poolId: string, name: string) => `/user-pools/${poolId}/user?${encodeQuery({ name })}`;

export interface Pool {
  Id: string;
  Name: string;
  CreationDate: number;
  /** If it is set, users sign in with one of these attributes, and their names are generated. */
  UsernameAttributes?: string[];
  SchemaAttributes?: { Name: string; Required?: boolean }[];
}

export interface User {
  Username: string;
  Attributes?: { Name: string; Value?: string }[];
  UserStatus: string;
  Enabled: boolean;
  UserCreateDate: number;
  UserLastModifiedDate: number;
}

/** The members that name a user in a request. */
export interface UserId {
  UserPoolId: string;
  Username: string;
}

export interface Group {
  GroupName: string;
  Description?: string;
  Precedence?: number;
}

export interface ClientSummary {
  ClientId: string;
  ClientName: string;
}

export interface Client {
  ExplicitAuthFlows?: string[];
  AllowedOAuthFlows?: string[];
  ClientSecret?: string;
}

export const attributeOf = (user: User, name: string) => user.Attributes?.find(({ Name }) => Name === name)?.Value;

/** Returns a `list` for a `ListSource`. These operations have no filter, so it compares the names itself. */
function lister<Item>(operation: string, request: object, member: string, nameOf: (item: Item) => string) {
  return async (text: string, NextToken: string | undefined, signal: AbortSignal): Promise<Batch<Item>> => {
    type Reply = { NextToken?: string } & Record<string, Item[] | undefined>;
    const reply = await callCognito<Reply>(operation, { ...request, NextToken }, { signal });
    return { items: (reply[member] ?? []).filter((item) => nameOf(item).includes(text)), nextToken: reply.NextToken };
  };
}

export const listPools = lister<Pool>("ListUserPools", { MaxResults: BATCH_SIZE }, "UserPools", ({ Name }) => Name);

export const clientLister = (UserPoolId: string) =>
  lister<ClientSummary>(
    "ListUserPoolClients",
    { UserPoolId, MaxResults: BATCH_SIZE },
    "UserPoolClients",
    ({ ClientName }) => ClientName,
  );

/** Lists the groups of a pool, or those of one user. */
export const groupLister = (UserPoolId: string, Username?: string) =>
  lister<Group>(
    Username === undefined ? "ListGroups" : "AdminListGroupsForUser",
    { UserPoolId, Username, Limit: BATCH_SIZE },
    "Groups",
    ({ GroupName }) => GroupName,
  );

/** Lists the users whose `attribute` starts with a text. */
export function userLister(UserPoolId: string, attribute: string) {
  return async (text: string, PaginationToken: string | undefined, signal: AbortSignal): Promise<Batch<User>> => {
    const Filter = text ? `${attribute} ^= "${text.replace(/["\\]/g, "\\$&")}"` : undefined;
    const request = { UserPoolId, Filter, PaginationToken, Limit: PAGE_SIZE };
    const reply = await callCognito<{ Users?: User[]; PaginationToken?: string }>("ListUsers", request, { signal });
    return { items: reply.Users ?? [], nextToken: reply.PaginationToken };
  };
}

export async function getPool(UserPoolId: string, signal: AbortSignal): Promise<Pool> {
  return (await callCognito<{ UserPool: Pool }>("DescribeUserPool", { UserPoolId }, { signal })).UserPool;
}

export async function getClient(UserPoolId: string, ClientId: string, signal: AbortSignal): Promise<Client> {
  const request = { UserPoolId, ClientId };
  return (await callCognito<{ UserPoolClient: Client }>("DescribeUserPoolClient", request, { signal })).UserPoolClient;
}

export async function getUser(id: UserId, signal: AbortSignal): Promise<User> {
  const user = await callCognito<User & { UserAttributes?: User["Attributes"] }>("AdminGetUser", id, { signal });
  return { ...user, Attributes: user.UserAttributes };
}
