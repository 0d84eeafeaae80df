import { FlaskConical } from "lucide-preact";
import { config } from "../../api/session.ts";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

export const experiments: Service = {
  sections: [
    {
      path: "/experiments",
      title: "Experiments",
      icon: FlaskConical,
      component: lazy(() => import("./ExperimentsPage.tsx")),
      isAvailable: () => config.authentication === "demo",
    },
  ],
};
