import { FolderOpen } from "lucide-preact";
import type { Service } from "../../shell/service.ts";
import { lazy } from "../../ui/lazy.tsx";

const component = lazy(() => import("./BucketsSection.tsx"));

export const s3: Service = { sections: [{ path: "/buckets", title: "Buckets", icon: FolderOpen, component }] };
