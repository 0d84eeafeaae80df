// The state of the connection to the node that served the page.

import { clusterPollMs, describeCluster, latestCluster } from "../api/cluster.ts";
import { isReachable } from "../api/request.ts";
import { config } from "../api/session.ts";
import { useStore } from "../api/store.ts";
import { useResource } from "../ui/hooks.ts";
import { Notice } from "../ui/states.tsx";

const POLL_MS = 5_000;
const LINKS_MAX = 5;

/** Polls the cluster's health. This also notices when the node stops responding, and when it is back. */
export function useClusterPolling() {
  useResource("", (signal) => describeCluster({}, signal), clusterPollMs(POLL_MS));
}

/** While the node does not respond, links to the same view on the other nodes. */
export function ConnectionNotice() {
  const cluster = useStore(latestCluster);
  if (useStore(isReachable)) return null;
  if (config.authentication === "demo") {
    return (
      <Notice tone="danger" title="The demo has stopped">
        <p>
          Run <code>stator demo</code> again, and open the address that it prints.
        </p>
      </Notice>
    );
  }
  const { nodes = [], nodeId } = cluster?.status ?? {};
  const others = nodes.filter((node) => node.alive && node.id !== nodeId).slice(0, LINKS_MAX);
  const url = (address: string) =>
    `${cluster?.tls ? "https" : "http"}://${address}${location.pathname}${location.search}`;
  return (
    <Notice tone="danger" title={`${location.host} does not respond`}>
      <p>This page may be out of date. It continues by itself when the node is back.</p>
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
