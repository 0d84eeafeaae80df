// The state of the connection to the node that served the page.

import { clusterPollMs, describeCluster, isClusterDenied, isClusterOverdue, latestCluster } from "../api/cluster.ts";
import { isDenied } from "../api/errors.ts";
import { isReachable } from "../api/request.ts";
import { config } from "../api/session.ts";
import { useStore } from "../api/store.ts";
import { useResource } from "../ui/hooks.ts";
import { Notice } from "../ui/states.tsx";

const POLL_MS = 5_000;
const LINKS_MAX = 5;

/** Polls the cluster's health. This also notices when the node stops responding, and when it is back. */
export function useClusterPolling() {
  useResource("", pollCluster, (delayMs) => delayMs);
}

/** Returns the delay until the next poll. */
async function pollCluster(signal: AbortSignal): Promise<number> {
  // Each denial is an audit event. So after the first, call only to find out whether a lost node is back.
  if (isClusterDenied.get() && isReachable.get()) return POLL_MS;
  try {
    return clusterPollMs(POLL_MS)(await describeCluster({}, signal));
  } catch (error) {
    if (isDenied(error)) return POLL_MS;
    throw error;
  }
}

/** While the node is slow or does not respond, links to the same view on the other nodes. */
export function ConnectionNotice() {
  const cluster = useStore(latestCluster);
  const [isDown, isSlow] = [!useStore(isReachable), useStore(isClusterOverdue)];
  if (!isDown && !isSlow) return null;
  if (isDown && config.authentication === "demo") {
    return (
      <Notice tone="danger" title="The demo has stopped">
        <p>
          Run <code>stator demo</code> again, and open the address that it prints.
        </p>
      </Notice>
    );
  }
  const { nodes = [], nodeId } = cluster?.status ?? {};
  // The demo serves the console itself, and its token signs in only there.
  const linked = config.authentication === "demo" ? [] : nodes;
  const others = linked.filter((node) => node.alive && node.id !== nodeId).slice(0, LINKS_MAX);
  const url = (address: string) =>
    `${cluster?.tls ? "https" : "http"}://${address}${location.pathname}${location.search}`;
  return (
    <Notice
      tone={isDown ? "danger" : "warning"}
      title={`${location.host} ${isDown ? "does not" : "is slow to"} respond`}
    >
      <p>This page may be out of date. It continues by itself when the node {isDown ? "is back" : "responds"}.</p>
      {others.length > 0 && (
        <p class="row">
          Or open this page on another node:
          {others.map(({ id, clientAddress }) => (
            <a key={id} href={url(clientAddress)}>
              node {id} ({clientAddress})
            </a>
          ))}
        </p>
      )}
    </Notice>
  );
}
