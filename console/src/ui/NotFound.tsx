import { FileQuestion } from "lucide-preact";
import { LinkButton } from "./controls.tsx";
import { Page } from "./layout.tsx";
import { Empty } from "./states.tsx";

/** The view for an address that no route matches. */
export function NotFound() {
  return (
    <Page title="Page not found">
      <Empty
        icon={FileQuestion}
        title="No page has this address"
        action={<LinkButton href="/">Go to tables</LinkButton>}
      >
        Check the address, or choose a page from the navigation.
      </Empty>
    </Page>
  );
}
