import type { LucideIcon } from "lucide-preact";
import type { ComponentType } from "preact";
import type { TableDescription } from "../api/types.ts";

/** The views that a service adds to the console. `services/index.ts` lists the services. */
export interface Service {
  sections?: Section[];
  tableTabs?: TableTab[];
}

/** An entry of the navigation. Its component is rendered for `path` and all paths below it. */
export interface Section {
  /** The path below /console, such as "/tables". Routes and links in the component include it. */
  path: string;
  title: string;
  icon: LucideIcon;
  /** Wrap it in `lazy`, so that it is downloaded only when the user opens the section. */
  component: ComponentType;
  isAvailable?: () => boolean;
}

/** A tab of each table's page, at /tables/NAME/PATH. */
export interface TableTab {
  path: string;
  title: string;
  component: ComponentType<TableTabProps>;
}

export interface TableTabProps {
  table: TableDescription;
  /** Describes the table again. Call it after changing the table. */
  reload: () => void;
}
