import "./backup.css";
import { dateTime } from "../../ui/format.ts";
import { useWidth } from "../../ui/hooks.ts";
import { ago, clamp, type Period, roundInterval, SECOND, ticks } from "./times.ts";

const TICK_SPACING_PX = 84;
/** Half the width of a tick's label, less the margin into which it may extend. */
const START_MARGIN_PX = 16;
/** Half the width of a tick's label, plus the width of "Now". */
const END_MARGIN_PX = 60;
const ARROW_STEPS_MAX = 120;
const PAGE_STEPS_MAX = 10;

export interface Mark {
  ms: number;
  name: string;
}

interface TimelineProps {
  /** The visible period, in whole seconds. It ends now. */
  period: Period;
  /** The start of the period that is drawn as not archived yet. */
  archivedUntilMs?: number;
  /** The periods that cannot be restored. */
  gaps: Period[];
  marks: Mark[];
  value: number;
  onChange: (ms: number) => void;
}

/** Returns the time to which a key moves the slider, or undefined if the key has no function. */
function timeAfterKey(event: KeyboardEvent, value: number, period: Period): number | undefined {
  const step = event.shiftKey ? SECOND : roundInterval(period, ARROW_STEPS_MAX);
  const page = roundInterval(period, PAGE_STEPS_MAX);
  return {
    ArrowLeft: value - step,
    ArrowDown: value - step,
    ArrowRight: value + step,
    ArrowUp: value + step,
    PageDown: value - page,
    PageUp: value + page,
    Home: period.start,
    End: period.end,
  }[event.key];
}

/** A slider that chooses a second of the restorable window. */
export function Timeline({ period, archivedUntilMs, gaps, marks, value, onChange }: TimelineProps) {
  const [ref, width] = useWidth<HTMLDivElement>();
  const length = Math.max(period.end - period.start, SECOND);
  const fraction = (ms: number) => 1 - (period.end - clamp(ms, period)) / length;
  const percent = (ms: number) => `${fraction(ms) * 100}%`;
  const onPointer = (event: PointerEvent) => {
    const slider = event.currentTarget as HTMLElement;
    if (event.type === "pointerdown" && event.button === 0) slider.setPointerCapture(event.pointerId);
    if (!slider.hasPointerCapture(event.pointerId)) return;
    const ms = period.start + ((event.clientX - slider.getBoundingClientRect().left) / width) * length;
    onChange(clamp(Math.round(ms / SECOND) * SECOND, period));
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const ms = timeAfterKey(event, value, period);
    if (ms === undefined || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    onChange(clamp(ms, period));
  };
  const hasRoom = (ms: number) =>
    fraction(ms) * width >= START_MARGIN_PX && (1 - fraction(ms)) * width >= END_MARGIN_PX;
  const visibleTicks = ticks(period, width / TICK_SPACING_PX).filter(({ ms }) => hasRoom(ms));
  return (
    <div
      {...{ ref, onKeyDown }}
      class="backup-timeline"
      role="slider"
      tabIndex={0}
      aria-label="Restorable window"
      aria-valuemin={period.start / SECOND}
      aria-valuemax={period.end / SECOND}
      aria-valuenow={clamp(value, period) / SECOND}
      aria-valuetext={dateTime(value)}
      onPointerDown={onPointer}
      onPointerMove={onPointer}
    >
      <div class="backup-restorable" />
      {archivedUntilMs !== undefined && <div class="backup-unarchived" style={{ left: percent(archivedUntilMs) }} />}
      {gaps.map(({ start, end }) => (
        <div key={start} class="backup-gap" style={{ left: percent(start), right: `calc(100% - ${percent(end)})` }} />
      ))}
      {visibleTicks.map(({ ms, label }) => (
        <div key={ms} class="backup-tick muted" style={{ left: percent(ms) }}>
          <span>{label}</span>
        </div>
      ))}
      <div class="backup-now">Now</div>
      {marks.map(({ ms, name }) => (
        <div key={ms + name} class="backup-mark" style={{ left: percent(ms) }} title={`${name}, ${dateTime(ms)}`} />
      ))}
      <div class="backup-handle" style={{ left: percent(value) }} />
      {/* The label shifts by the same fraction as the handle, so that it stays inside the timeline. */}
      <div class="backup-handle-label" style={{ left: percent(value), translate: `-${percent(value)}` }}>
        {value > period.end ? "In the future" : ago(value, period.end)}
      </div>
    </div>
  );
}

export function Legend(props: { start: number; hasUnarchived: boolean; hasGaps: boolean; hasMarks: boolean }) {
  const { start, hasUnarchived, hasGaps, hasMarks } = props;
  return (
    <div class="backup-legend muted">
      <span>
        <i class="backup-restorable" />
        Restorable since {dateTime(start)}
      </span>
      {hasUnarchived && (
        <span>
          <i class="backup-unarchived" />
          Not archived yet
        </span>
      )}
      {hasMarks && (
        <span>
          <i class="backup-mark" />
          Backup listed below
        </span>
      )}
      {hasGaps && (
        <span>
          <i class="backup-gap" />
          Not restorable: a clock was wrong
        </span>
      )}
    </div>
  );
}
