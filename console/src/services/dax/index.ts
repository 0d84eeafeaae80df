import { Zap } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

export const dax: Service = {
  sections: [{ path: "/cache", title: "Cache", icon: Zap, component: lazy(() => import("./CachePage.tsx")) }],
};
