import { Bug } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

export const faults: Service = {
  sections: [{ path: "/faults", title: "Faults", icon: Bug, component: lazy(() => import("./FaultsPage.tsx")) }],
};
