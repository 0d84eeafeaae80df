import { useCallback, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { navigate, useSearch } from "wouter-preact/use-browser-location";
import { ApiError, isThrottling, NO_RESPONSE } from "../api/errors.ts";

/** The delay before a read is repeated after an error that may be temporary. */
const RETRY_MS = 3_000;

export interface Resource<T> {
  /** The latest result. It stays while a later request runs or fails, until the key changes. */
  data?: T;
  /** The error of the latest request. */
  error?: unknown;
  /** Requests the data again. */
  reload: () => void;
}

/** Resolves after `ms`, or once the tab is visible again if that is later, so that hidden tabs cost nodes nothing. */
export function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const finish = () => {
      if (document.hidden && !signal.aborted)
        return document.addEventListener("visibilitychange", finish, { once: true });
      clearTimeout(timer);
      signal.removeEventListener("abort", finish);
      resolve();
    };
    const timer = setTimeout(finish, ms);
    signal.addEventListener("abort", finish);
  });
}

/** Returns whether the same request may succeed later. */
export function isTemporary(error: unknown): boolean {
  if (!(error instanceof ApiError)) return false;
  // A signature of a verified key is invalid if the browser's clock has jumped, which the response has corrected.
  const isRetryable = [NO_RESPONSE, "InvalidSignatureException", "SignatureDoesNotMatch"].includes(error.code);
  return isRetryable || isThrottling(error) || error.status === 408 || error.status >= 500;
}

/**
 * Loads data with a read-only request, again whenever `key` changes, and again after a temporary error.
 *
 * `load` also receives the previous result for the same key, to fetch only the changes. `pollMs` is the delay between
 * a response and the next request. If it is a function, it can return `undefined` to stop polling.
 */
export function useResource<T>(
  key: string,
  load: (signal: AbortSignal, previous?: T) => Promise<T>,
  pollMs?: number | ((data: T) => number | undefined),
): Resource<T> {
  const [state, setState] = useState<{ key: string; data?: T; error?: unknown }>({ key });
  const [reloads, setReloads] = useState(0);
  const current = state.key === key ? state : { key };
  const latest = useRef({ load, pollMs, data: current.data });
  latest.current = { load, pollMs, data: current.data };
  // A change of `reloads` starts a new request.
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    const run = async () => {
      let { data } = latest.current;
      while (!signal.aborted) {
        let error: unknown;
        try {
          data = await latest.current.load(signal, data);
        } catch (caught) {
          error = caught;
        }
        if (signal.aborted) return;
        setState({ key, data, error });
        const { pollMs } = latest.current;
        const pollDelay = typeof pollMs === "function" ? data && pollMs(data) : pollMs;
        const delay = error ? isTemporary(error) && RETRY_MS : pollDelay;
        if (typeof delay !== "number") return;
        await pause(delay, signal);
      }
    };
    run();
    return () => controller.abort();
  }, [key, reloads]);
  const reload = useCallback(() => setReloads((count) => count + 1), []);
  return { data: current.data, error: current.error, reload };
}

export interface Action<Arguments extends unknown[]> {
  /** Runs the action, unless it is already running. It never rejects: a failure sets `error`. */
  run: (...args: Arguments) => Promise<void>;
  isRunning: boolean;
  error?: unknown;
}

/** Tracks a change that the user starts. It is never repeated automatically. */
export function useAction<Arguments extends unknown[]>(
  action: (...args: Arguments) => Promise<unknown>,
): Action<Arguments> {
  const [state, setState] = useState<{ isRunning: boolean; error?: unknown }>({ isRunning: false });
  const isRunning = useRef(false);
  const run = async (...args: Arguments) => {
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ isRunning: true });
    try {
      await action(...args);
      setState({ isRunning: false });
    } catch (error) {
      setState({ isRunning: false, error });
    }
    isRunning.current = false;
  };
  return { ...state, run };
}

/** Keeps a string in the URL's query, so that the view can be linked to. Setting "" removes the parameter. */
export function useQueryParameter(name: string): [string, (value: string) => void] {
  // wouter's `useSearchParams` decodes the query twice, which turns the value "%41" into "A".
  const parameters = new URLSearchParams(useSearch());
  const set = (value: string) => {
    const next = new URLSearchParams(location.search);
    if (value) next.set(name, value);
    else next.delete(name);
    navigate(location.pathname + (next.size ? `?${next}` : ""), { replace: true });
  };
  return [parameters.get(name) ?? "", set];
}

/** Returns a ref for an element, and the element's width in pixels, which is 0 before the first layout. */
export function useWidth<E extends HTMLElement>() {
  const ref = useRef<E>(null);
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry?.contentRect.width ?? 0)));
    if (ref.current) observer.observe(ref.current);
    return () => observer.disconnect();
  }, []);
  return [ref, width] as const;
}
