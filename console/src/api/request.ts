// Sends signed requests to the node that served the page.

import { ApiError, decodeError, NO_RESPONSE } from "./errors.ts";
import { type Credentials, config, credentials, deriveCredentials, now, observeClock, signOut } from "./session.ts";
import { day, presign, sign } from "./sigv4.ts";
import { Store } from "./store.ts";

/** Longer than the node's own timeouts, so that the node's more specific error arrives first. */
const TIMEOUT_MS = 30_000;

/** False from a request that got no response until the next response. */
export const isReachable = new Store(true);

export interface RequestOptions {
  signal?: AbortSignal;
  timeoutMs?: number;
  /** Signs with these credentials instead of the tab's, to verify them. */
  credentials?: Credentials;
}

export interface HttpRequest extends RequestOptions {
  /** The service's signing name, such as "dynamodb". */
  service: string;
  method?: string;
  /** The path and query, percent-encoded. */
  path?: string;
  headers?: Record<string, string>;
  body?: string | Uint8Array<ArrayBuffer> | Blob;
  /** Decodes the errors of a service that does not use JSON. */
  decodeError?: typeof decodeError;
}

export interface HttpResponse {
  headers: Headers;
  body: Uint8Array;
}

function signingKey(request: HttpRequest, time: Date) {
  // `stator dev` accepts any key, but routes some requests by the service name in the signature.
  const own = config.authentication === "none" ? deriveCredentials("console", "any") : credentials.get();
  const signer = request.credentials ?? own;
  const dateKey = signer?.dateKeys[day(time)];
  if (signer && dateKey) return { accessKeyId: signer.accessKeyId, sessionToken: signer.sessionToken, dateKey };
  const reason = "Your session has expired. Sign in again.";
  if (signer) signOut(reason);
  throw new ApiError("ExpiredSession", reason);
}

/** Returns the request's headers with a signature for `url` and `body`, and the id of the key that signed them. */
export function signHeaders(request: HttpRequest, url: URL, body: Uint8Array | Blob) {
  const { service, method = "POST" } = request;
  const time = new Date(now());
  const scope = { ...signingKey(request, time), time, region: config.region, service };
  const token: Record<string, string> = scope.sessionToken ? { "x-amz-security-token": scope.sessionToken } : {};
  const headers = sign({ method, url, headers: { ...request.headers, ...token }, body }, scope);
  return { headers, accessKeyId: scope.accessKeyId };
}

/** Returns a presigned URL for a GET request to S3. `path` includes the query, and is percent-encoded. */
export function presignedUrl(path: string, seconds: number): string {
  const [service, time] = ["s3", new Date(now())];
  const scope = { ...signingKey({ service }, time), time, region: config.region, service };
  return presign(new URL(path, location.origin), seconds, scope);
}

/**
 * Sends one request, without retries, because a write that got no response may have been executed.
 *
 * Throws an `ApiError` unless the status is 2xx, or the signal's reason if the request is aborted.
 */
export async function send(request: HttpRequest): Promise<HttpResponse> {
  const { method = "POST", path = "/" } = request;
  const url = new URL(path, location.origin);
  const body = typeof request.body === "string" ? new TextEncoder().encode(request.body) : request.body;
  const { headers, accessKeyId } = signHeaders(request, url, body ?? new Uint8Array());
  const timeout = AbortSignal.timeout(request.timeoutMs ?? TIMEOUT_MS);
  const signal = AbortSignal.any(request.signal ? [request.signal, timeout] : [timeout]);
  // With "no-store", browsers send `Cache-Control: no-cache`, which S3 would store with an object. No PUT is cached.
  const cache = method === "PUT" ? "force-cache" : "no-store";
  let response: Response;
  let received: Uint8Array;
  try {
    response = await fetch(url, { method, headers, body, signal, cache });
    received = new Uint8Array(await response.arrayBuffer());
  } catch {
    request.signal?.throwIfAborted();
    isReachable.set(false);
    throw new ApiError(NO_RESPONSE, `${location.host} did not respond.`);
  }
  isReachable.set(true);
  observeClock(response.headers);
  if (response.ok) return { headers: response.headers, body: received };
  const error = (request.decodeError ?? decodeError)(
    response.status,
    response.headers,
    new TextDecoder().decode(received),
  );
  // The user may have changed to another key while the request was on its way.
  if (credentials.get()?.accessKeyId !== accessKeyId) throw error;
  if (/^(UnrecognizedClientException|InvalidClientTokenId|InvalidAccessKeyId)$/.test(error.code)) {
    signOut("Your access key has been disabled or deleted. Sign in with another key.");
  } else if (error.code.startsWith("ExpiredToken")) {
    signOut("Your temporary credentials have expired. Sign in with new ones.");
  }
  throw error;
}

/** Returns a function that calls the operations of a service with AWS's JSON protocol. */
export function jsonClient(service: string, targetPrefix: string, version: "1.0" | "1.1") {
  return async <Reply>(operation: string, request: object, options: RequestOptions = {}): Promise<Reply> => {
    const headers = {
      "content-type": `application/x-amz-json-${version}`,
      "x-amz-target": `${targetPrefix}.${operation}`,
    };
    const { body } = await send({ ...options, service, headers, body: JSON.stringify(request) });
    return JSON.parse(new TextDecoder().decode(body) || "{}");
  };
}

/** Calls a DynamoDB operation: https://docs.aws.amazon.com/amazondynamodb/latest/APIReference/ */
export const dynamodb = jsonClient("dynamodb", "DynamoDB_20120810", "1.0");
