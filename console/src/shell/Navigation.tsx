import { LogOut, Moon, Sun } from "lucide-preact";
import { Link } from "wouter-preact";
import { isClusterCurrent, isClusterDenied, latestCluster } from "../api/cluster.ts";
import { config, credentials, signOut } from "../api/session.ts";
import { useStore } from "../api/store.ts";
import { Health_State } from "../generated/stator/console_pb.ts";
import { Button } from "../ui/controls.tsx";
import { theme, toggleTheme } from "../ui/theme.ts";
import logo from "./logo.svg";
import type { Section } from "./service.ts";

const HEALTH = {
  [Health_State.UNKNOWN]: ["Unknown", ""],
  [Health_State.HEALTHY]: ["Healthy", "success"],
  [Health_State.DEGRADED]: ["Degraded", "warning"],
  [Health_State.UNAVAILABLE]: ["Unavailable", "danger"],
} as const;

interface NavigationProps {
  sections: Section[];
  current?: Section;
  /** Moves the focus past the navigation. */
  onSkip: () => void;
}

export function Navigation({ sections, current, onSkip }: NavigationProps) {
  const isDark = useStore(theme) === "dark";
  const state = useStore(latestCluster)?.health?.state;
  const verdict = HEALTH[(useStore(isClusterCurrent) && state) || Health_State.UNKNOWN];
  const [health, tone] = useStore(isClusterDenied) ? ["Not permitted", ""] : verdict;
  return (
    <header class="sidebar">
      <button type="button" class="button skip" onClick={onSkip}>
        Skip to content
      </button>
      <Link href="/tables" class="brand">
        <img src={logo} alt="" width={28} height={28} />
        <span>
          <strong>Stator</strong>
          <small class="muted">{config.region}</small>
        </span>
      </Link>
      <nav aria-label="Main">
        {sections.map((section) => (
          <Link key={section.path} href={section.path} aria-current={section === current ? "page" : undefined}>
            <section.icon size={17} />
            {section.title}
          </Link>
        ))}
      </nav>
      <div class="sidebar-footer">
        <Link href="/cluster" class={`health-link ${tone}`} aria-label={`Cluster health: ${health}`}>
          {health}
        </Link>
        <Button
          variant="quiet"
          icon={isDark ? Sun : Moon}
          aria-label={isDark ? "Use the light theme" : "Use the dark theme"}
          onClick={toggleTheme}
        />
        {config.authentication === "key" && (
          <Button
            variant="quiet"
            icon={LogOut}
            aria-label={`Sign out ${credentials.get()?.accessKeyId}`}
            onClick={() => signOut()}
          />
        )}
      </div>
    </header>
  );
}
