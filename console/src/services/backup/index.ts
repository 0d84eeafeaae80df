import { Archive } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

export const backup: Service = {
  sections: [{ path: "/backups", title: "Backups", icon: Archive, component: lazy(() => import("./BackupsPage.tsx")) }],
  tableTabs: [{ path: "backups", title: "Backups", component: lazy(() => import("./BackupsTab.tsx")) }],
};
