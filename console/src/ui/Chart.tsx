import "./chart/chart.css";
import { useState } from "preact/hooks";
import { time } from "./format.ts";
import { lazy } from "./lazy.tsx";

const Plot = lazy(() => import("./chart/Plot.tsx"));

export interface Series {
  label: string;
  /** A colour from theme.css, such as "--series-1". */
  color: string;
  isDashed?: boolean;
  /** Draws no line while all values are 0, so that a count of errors does not look like an alarm. */
  isHiddenIfZero?: boolean;
  /** One value for each of the chart's `timesMs`. `undefined` leaves a gap. */
  values: (number | undefined)[];
}

export interface ChartProps {
  title: string;
  /** The times of the samples, oldest first. */
  timesMs: number[];
  /** Samples that are further apart than this are not connected. */
  intervalMs: number;
  /** The start and the end of the time axis. */
  rangeMs: [number, number];
  series: Series[];
  /** Formats a value for the axis and the legend. */
  format: (value: number) => string;
  /** The top of the value axis, which starts at 0. By default it follows the values. */
  maximum?: number;
  height?: number;
}

function summarize({ title, rangeMs, series, format }: ChartProps): string {
  const ranges = series.map(({ label, values }) => {
    const known = values.filter((value) => value !== undefined);
    if (known.length === 0) return `${label}: no samples.`;
    return `${label}: between ${format(Math.min(...known))} and ${format(Math.max(...known))}.`;
  });
  return [`${title} from ${time(rangeMs[0])} to ${time(rangeMs[1])}.`, ...ranges].join(" ");
}

/** A line chart over time. Its legend shows the values under the pointer, or else the latest ones. */
export function Chart(props: ChartProps) {
  const { title, timesMs, series, format, height = 150 } = props;
  const [hoveredMs, setHoveredMs] = useState<number>();
  const index = hoveredMs === undefined ? timesMs.length - 1 : timesMs.indexOf(hoveredMs);
  return (
    <figure class="chart">
      <figcaption class="row spread">
        <strong>{title}</strong>
        {hoveredMs !== undefined && <small class="muted">{time(hoveredMs)}</small>}
      </figcaption>
      <div role="img" aria-label={summarize(props)} style={{ height: `${height}px` }}>
        <Plot {...props} height={height} onHover={setHoveredMs} />
      </div>
      <dl class="chart-legend">
        {series.map(({ label, color, isDashed, values }) => (
          <div key={label}>
            <dt>
              <span style={{ borderTop: `2px ${isDashed ? "dashed" : "solid"} var(${color})` }} />
              {label}
            </dt>
            <dd>{values[index] === undefined ? "–" : format(values[index])}</dd>
          </div>
        ))}
      </dl>
    </figure>
  );
}
