import { Users } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

const component = lazy(() => import("./UserPoolsSection.tsx"));

export const cognito: Service = { sections: [{ path: "/user-pools", title: "User pools", icon: Users, component }] };
