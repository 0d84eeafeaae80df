import { Network } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

export const cluster: Service = {
  sections: [{ path: "/cluster", title: "Cluster", icon: Network, component: lazy(() => import("./ClusterPage.tsx")) }],
  tableTabs: [{ path: "load", title: "Load", component: lazy(() => import("./load/LoadTab.tsx")) }],
};
