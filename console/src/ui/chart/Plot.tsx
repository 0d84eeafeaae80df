import "uplot/dist/uPlot.min.css";
import { useLayoutEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { useStore } from "../../api/store.ts";
import type { ChartProps } from "../Chart.tsx";
import { time } from "../format.ts";
import { useWidth } from "../hooks.ts";
import { resolveColor, theme } from "../theme.ts";
import { isolatedIndexes, toColumns } from "./columns.ts";

interface PlotProps extends ChartProps {
  height: number;
  /** Receives the time of the sample under the pointer. */
  onHover: (timeMs: number | undefined) => void;
}

const MINUTE_MS = 60_000;
const TICK_INTERVALS_MS = [0.25, 0.5, 1, 2, 5, 10, 15, 30, 60].map((minutes) => minutes * MINUTE_MS);

/** `latest` returns the current props, because the options outlive the render that created them. */
function options(latest: () => PlotProps, width: number): uPlot.Options {
  const axis = {
    stroke: resolveColor("--muted"),
    font: `11px ${getComputedStyle(document.body).fontFamily}`,
    ticks: { show: false },
  };
  const timeLabels: uPlot.Axis.Values = (_plot, ticks, _axis, _space, step) =>
    ticks.map((tick) => time(tick).slice(0, step < MINUTE_MS ? 8 : 5));
  return {
    width,
    height: latest().height,
    ms: 1,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    scales: {
      x: { range: () => latest().rangeMs },
      y: { range: (_plot, _min, max) => [0, latest().maximum ?? (max ? max * 1.1 : 1)] },
    },
    axes: [
      { ...axis, size: 26, gap: 8, space: 64, incrs: TICK_INTERVALS_MS, values: timeLabels, grid: { show: false } },
      {
        ...axis,
        size: 50,
        space: 28,
        values: (_plot, ticks) => ticks.map((tick) => latest().format(tick)),
        grid: { stroke: resolveColor("--border"), width: 1 },
      },
    ],
    series: [
      {},
      ...latest().series.map(({ color, isDashed }): uPlot.Series => {
        const stroke = resolveColor(color);
        const filter = (plot: uPlot, index: number) => isolatedIndexes(plot.data[index] ?? []);
        const points = { show: true, size: 4, fill: stroke, filter };
        return { stroke, width: 1.75, dash: isDashed ? [4, 3] : undefined, points };
      }),
    ],
    hooks: { setCursor: [({ cursor, data }) => latest().onHover(data[0][cursor.idx ?? -1])] },
  };
}

export default function Plot(props: PlotProps) {
  const [ref, width] = useWidth<HTMLDivElement>();
  const [plot, latest] = [useRef<uPlot>(), useRef(props)];
  latest.current = props;
  const { timesMs, series, intervalMs, rangeMs, height } = props;
  const style = [useStore(theme), height, ...series.map(({ color }) => color)].join();
  useLayoutEffect(() => {
    if (!ref.current || width === 0) return;
    const created = new uPlot(
      options(() => latest.current, width),
      [[]],
      ref.current,
    );
    plot.current = created;
    return () => {
      plot.current = undefined;
      created.destroy();
    };
  }, [width, style]);
  const values = series.map((one) => (one.isHiddenIfZero && !one.values.some(Boolean) ? [] : one.values));
  // The page also renders for other reasons, so compare the content to avoid needless drawing.
  const content = [rangeMs, timesMs, values].join();
  useLayoutEffect(() => plot.current?.setData(toColumns(timesMs, values, intervalMs)), [width, style, content]);
  return <div ref={ref} class="chart-plot" />;
}
