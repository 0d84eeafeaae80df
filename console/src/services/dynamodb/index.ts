import { SquareTerminal, Table2 } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

export const dynamodb: Service = {
  sections: [
    { path: "/tables", title: "Tables", icon: Table2, component: lazy(() => import("./tables/TablesSection.tsx")) },
    {
      path: "/partiql",
      title: "PartiQL",
      icon: SquareTerminal,
      component: lazy(() => import("./partiql/PartiQlPage.tsx")),
    },
  ],
  tableTabs: [
    { path: "items", title: "Items", component: lazy(() => import("./items/ItemsTab.tsx")) },
    { path: "indexes", title: "Indexes", component: lazy(() => import("./tables/IndexesTab.tsx")) },
    { path: "settings", title: "Settings", component: lazy(() => import("./tables/settings/SettingsTab.tsx")) },
  ],
};
