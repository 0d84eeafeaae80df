// The node's public settings, and the credentials of this browser tab.

import { ApiError, decodeError, NO_RESPONSE } from "./errors.ts";
import { dateKey, day } from "./sigv4.ts";
import { Store } from "./store.ts";

/** The content of /console/config.json. */
export interface Config {
  /** "none" under `stator dev`. With "demo", the token from the printed address is exchanged for a key. */
  authentication: "none" | "key" | "demo";
  region: string;
  version: string;
}

/**
 * The secret itself is never kept, because browsers write session storage to disk to restore tabs. The keys that are
 * derived from it are valid only on their day.
 */
export interface Credentials {
  accessKeyId: string;
  /** Signing keys by UTC day (YYYYMMDD). */
  dateKeys: Record<string, string>;
  /** The token of temporary credentials. It is useless without a signing key. */
  sessionToken?: string;
}

const CREDENTIALS_KEY = "stator.credentials";
const CLOSED_KEY = "stator.closed";
const TOKEN_KEY = "stator.demo-token";
/**
 * A reload returns within this time. Browsers also keep session storage for "Reopen closed tab", which may be later.
 */
const RELOAD_MS_MAX = 30_000;
const DAY_MS = 86_400_000;
const TIMEOUT_MS = 15_000;
/** The `Date` header has whole seconds, so smaller differences between the clocks cannot be measured. */
const CLOCK_OFFSET_MIN_MS = 2_000;

export const config: Config = { authentication: "key", region: "", version: "" };
export const credentials = new Store<Credentials | undefined>(undefined);
/** The reason why the user was signed out, unless the user asked for it. */
export const signOutReason = new Store<string | undefined>(undefined);
let clockOffsetMs = 0;

/** Returns the node's time in milliseconds since 1970. Nodes reject signatures from a browser with a wrong clock. */
export function now(): number {
  return Date.now() + clockOffsetMs;
}

/** Corrects `now` by the `Date` header of a response that was not cached. */
export function observeClock(headers: Headers) {
  const offset = Date.parse(headers.get("date") ?? "") - Date.now();
  if (!Number.isNaN(offset)) clockOffsetMs = Math.abs(offset) < CLOCK_OFFSET_MIN_MS ? 0 : offset;
}

/** Returns credentials that are valid until the end of the next UTC day. */
export function deriveCredentials(accessKeyId: string, secretAccessKey: string): Credentials {
  const days = [new Date(now()), new Date(now() + DAY_MS)];
  return { accessKeyId, dateKeys: Object.fromEntries(days.map((time) => [day(time), dateKey(secretAccessKey, time)])) };
}

export function signIn(verified: Credentials) {
  sessionStorage.setItem(CREDENTIALS_KEY, JSON.stringify(verified));
  signOutReason.set(undefined);
  credentials.set(verified);
}

/** Forgets the credentials and everything else that the tab has stored, such as statements with item values. */
export function signOut(reason?: string) {
  // Under the demo, a rejected key belongs to an earlier demo, and the token may already be that of the new one.
  if (config.authentication !== "demo") sessionStorage.clear();
  signOutReason.set(reason);
  credentials.set(undefined);
}

async function fetchJson<T>(path: string, init: RequestInit): Promise<T> {
  let response: Response;
  let text: string;
  try {
    const signal = AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...(init.signal ? [init.signal] : [])]);
    response = await fetch(path, { ...init, cache: "no-store", signal });
    text = await response.text();
  } catch {
    throw new ApiError(NO_RESPONSE, `${location.host} does not respond.`);
  }
  observeClock(response.headers);
  if (!response.ok) throw decodeError(response.status, response.headers, text);
  return JSON.parse(text);
}

/** Calls `stator demo` itself, with the token from its printed address. */
export function callDemo<T>(operation: string, request: object = {}, signal?: AbortSignal): Promise<T> {
  const headers = { authorization: `Bearer ${sessionStorage.getItem(TOKEN_KEY)}`, "content-type": "application/json" };
  return fetchJson(`/demo/${operation}`, { method: "POST", headers, body: JSON.stringify(request), signal });
}

/** Moves the demo's token from the address to the tab's storage, to keep it out of copied links and screenshots. */
export function takeToken(): boolean {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!token) return false;
  sessionStorage.setItem(TOKEN_KEY, token);
  history.replaceState(null, "", location.pathname + location.search);
  return true;
}

async function signInToDemo() {
  takeToken();
  try {
    const key = await callDemo<{ accessKeyId: string; secretAccessKey: string }>("credentials");
    signIn(deriveCredentials(key.accessKeyId, key.secretAccessKey));
  } catch (error) {
    if (!(error instanceof ApiError) || error.code === NO_RESPONSE) throw error;
    credentials.set(undefined);
  }
}

function storedCredentials(): Credentials | undefined {
  const [stored, closed] = [sessionStorage.getItem(CREDENTIALS_KEY), sessionStorage.getItem(CLOSED_KEY)];
  sessionStorage.removeItem(CLOSED_KEY);
  // Measure to the start of this page's load, so that a slow node does not end the session.
  if (stored && closed && performance.timeOrigin - Number(closed) < RELOAD_MS_MAX) return JSON.parse(stored);
  sessionStorage.clear();
  return undefined;
}

/** Throws an `ApiError` unless the node responds. */
export function fetchConfig(signal?: AbortSignal): Promise<Config> {
  return fetchJson("/console/config.json", { signal });
}

/** Loads `config`, and restores the credentials that this tab had before a reload. */
export async function startSession(): Promise<Config> {
  Object.assign(config, await fetchConfig());
  addEventListener("pagehide", () => credentials.get() && sessionStorage.setItem(CLOSED_KEY, String(Date.now())));
  if (config.authentication === "demo") await signInToDemo();
  if (config.authentication === "key") credentials.set(storedCredentials());
  return config;
}
