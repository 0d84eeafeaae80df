import { Globe } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

export const globalTables: Service = {
  sections: [{ path: "/regions", title: "Regions", icon: Globe, component: lazy(() => import("./RegionsPage.tsx")) }],
  tableTabs: [{ path: "replicas", title: "Replicas", component: lazy(() => import("./ReplicasTab.tsx")) }],
};
