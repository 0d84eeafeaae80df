import { SquareFunction } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

const component = lazy(() => import("./FunctionsSection.tsx"));

export const lambda: Service = {
  sections: [{ path: "/functions", title: "Functions", icon: SquareFunction, component }],
};
