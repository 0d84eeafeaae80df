import type { ComponentType, FunctionComponent } from "preact";
import { Button } from "./controls.tsx";
import { useResource } from "./hooks.ts";
import { Loading, Notice } from "./states.tsx";

/** Returns a component that downloads its code when it is first rendered: `lazy(() => import("./Page.tsx"))`. */
export function lazy<Props extends object>(
  load: () => Promise<{ default: ComponentType<Props> }>,
): FunctionComponent<Props> {
  let Loaded: ComponentType<Props> | undefined;
  return (props) => {
    const { error } = useResource("", async () => {
      Loaded = (await load()).default;
    });
    if (Loaded) return <Loaded {...props} />;
    if (error === undefined) return <Loading label="Loading" />;
    // Browsers remember that an import failed, so only a reload helps.
    const reload = <Button onClick={() => location.reload()}>Reload</Button>;
    return (
      <Notice tone="danger" title="This part of the console could not be loaded" action={reload}>
        <p>The node is down or has been upgraded. Reload the page once the node is running.</p>
      </Notice>
    );
  };
}
