import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

export const streams: Service = {
  tableTabs: [{ path: "stream", title: "Stream", component: lazy(() => import("./StreamTab.tsx")) }],
};
