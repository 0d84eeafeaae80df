import { lazy } from "./lazy.tsx";

/** A code editor. It is downloaded on first use, because it is larger than the rest of the console. */
export const Editor = lazy(() => import("./editor/CodeMirror.tsx"));
