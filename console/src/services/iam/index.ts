import { ShieldCheck } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

export const iam: Service = {
  sections: [
    { path: "/access", title: "Access", icon: ShieldCheck, component: lazy(() => import("./AccessSection.tsx")) },
  ],
};
