import { useState } from "preact/hooks";
import { elapsed, FAULTS, sentence, targetName } from "../labels.ts";
import type { Run } from "../run.ts";
import { type Axis, position, type Step } from "./axis.ts";
import { SeriesName } from "./ChartRow.tsx";
import type { Chart, Series } from "./charts.ts";

const NOTES_MAX = 4;
const KEY_STEPS: Record<string, number> = {
  ArrowLeft: -1,
  ArrowRight: 1,
  PageDown: -10,
  PageUp: 10,
  Home: -Infinity,
  End: Infinity,
};

interface Props {
  run: Run;
  axis: Axis;
  steps: Step[];
  charts: Chart[];
}

function formatValue(chart: Chart, series: Series, step: Step): string {
  const value = series.value(step);
  return value === undefined ? "none" : chart.format(value);
}

function timeOf({ from, to }: Step): string {
  return to - from > 1 ? `${elapsed(from)} to ${elapsed(to)}` : elapsed(from);
}

/** Returns the faults that were active during the step, and its events. */
function notesOf(run: Run, { from, to }: Step): string[] {
  const faults = run.faults.filter((fault) => fault.from < to && (fault.until ?? to) > from);
  const events = run.events.filter(({ at }) => at >= from && at < to);
  const notes = new Set([
    ...faults.map(({ node, kind }) => `${targetName(node)}: ${FAULTS[kind].label.toLowerCase()}`),
    ...events.map(({ message }) => sentence(message)),
  ]);
  return [...[...notes].slice(0, NOTES_MAX), ...(notes.size > NOTES_MAX ? [`and ${notes.size - NOTES_MAX} more`] : [])];
}

/** Returns the content of the tooltip as text, for screen readers. */
function describe(run: Run, charts: Chart[], step: Step): string {
  const values = charts.map((chart) => {
    const pairs = chart.series.map((series) => `${series.name} ${formatValue(chart, series, step)}`);
    return `${chart.title}: ${pairs.join(", ")}`;
  });
  return [timeOf(step), ...values, ...notesOf(run, step)].join(". ");
}

function Tooltip({ run, axis, charts, step }: Props & { step: Step }) {
  const x = position(axis, (step.from + step.to) / 2);
  return (
    <div style={{ "--x": `${x}%` }}>
      <div class="experiments-cursor" />
      <div class={`experiments-tooltip ${x < 50 ? "after" : "before"}`}>
        <strong>{timeOf(step)}</strong>
        {charts.map((chart) => (
          <div key={chart.title}>
            <span class="muted">{chart.title}</span>
            {chart.series.map((series) => (
              <div key={series.name} class="row spread">
                <SeriesName series={series} />
                {formatValue(chart, series, step)}
              </div>
            ))}
          </div>
        ))}
        {notesOf(run, step).map((note) => (
          <p key={note}>{note}</p>
        ))}
      </div>
    </div>
  );
}

/** Covers the timeline, and shows the values at the time that the pointer or the arrow keys select. */
export function Crosshair(props: Props) {
  const { run, axis, steps, charts } = props;
  const [time, setTime] = useState<number>();
  const index = time === undefined ? -1 : steps.findIndex(({ from, to }) => time >= from && time < to);
  const current = steps.at(index);
  if (!current) return null;
  const point = (event: PointerEvent) => {
    const { left, width } = (event.currentTarget as HTMLElement).getBoundingClientRect();
    setTime(axis.from + ((event.clientX - left) / width) * (axis.to - axis.from));
  };
  const move = (event: KeyboardEvent) => {
    if (event.key === "Escape") setTime(undefined);
    const distance = KEY_STEPS[event.key];
    if (distance === undefined) return;
    event.preventDefault();
    setTime(steps[Math.min(Math.max(steps.indexOf(current) + distance, 0), steps.length - 1)]?.from);
  };
  return (
    <div
      class="experiments-crosshair"
      role="slider"
      tabIndex={0}
      aria-label="Time"
      aria-valuemin={axis.from}
      aria-valuemax={steps.at(-1)?.from}
      aria-valuenow={current.from}
      aria-valuetext={describe(run, charts, current)}
      onPointerDown={point}
      onPointerMove={point}
      // A finger leaves as soon as it is lifted, so its selection stays until the focus moves.
      onPointerLeave={(event) => event.pointerType !== "touch" && setTime(undefined)}
      onFocus={() => setTime((selected) => selected ?? current.from)}
      onBlur={() => setTime(undefined)}
      onKeyDown={move}
    >
      {index >= 0 && <Tooltip {...props} step={current} />}
    </div>
  );
}
