import "./heat-map.css";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type History, recentSamples } from "../../../api/history.ts";
import { useStore } from "../../../api/store.ts";
import type { Partition } from "../../../generated/stator/admin_pb.ts";
import type { HeatMapSample } from "../../../generated/stator/console_pb.ts";
import { rounded, time } from "../../../ui/format.ts";
import { resolveColor, theme } from "../../../ui/theme.ts";
import { formatFractions, tokenFractions } from "../partitions.ts";

/** The number of token ranges in a sample. */
const ROWS = 64;
/** The number of colours, which heat-map.css defines as --heat-0 and so on. */
const STEPS = 8;
/** The scale reaches at least this load per second, so that a nearly idle table does not look hot. */
const SCALE_TOP_MIN = 64;
/** A partition with a smaller share of the tokens has no room for its label. */
const LABEL_SHARE_MIN = 1 / 16;

interface HeatMapProps {
  history: History<HeatMapSample>;
  spanMs: number;
  /** The partitions whose boundaries are marked. */
  partitions: Partition[];
}

const compact = new Intl.NumberFormat("en", { notation: "compact" });
const percent = (fraction: number) => `${100 * fraction}%`;
const rowRange = (row: number) => formatFractions([row / ROWS, (row + 1) / ROWS]);

/** Returns the upper limit of each colour. The scale is quadratic: a logarithmic one would hide hot keys in noise. */
function colorLimits(loadMax: number): number[] {
  const top = 2 ** Math.ceil(Math.log2(Math.max(loadMax, SCALE_TOP_MIN)));
  return Array.from({ length: STEPS }, (_, step) => top * ((step + 1) / STEPS) ** 2);
}

/** Draws one pixel for each interval and token range. The style sheet stretches the canvas. */
function draw(canvas: HTMLCanvasElement | null, columns: number[][], limits: number[]) {
  const context = canvas?.getContext("2d");
  if (!canvas || !context) return;
  [canvas.width, canvas.height] = [columns.length, ROWS];
  const colors = limits.map((_, step) => resolveColor(`--heat-${step}`));
  for (const [x, loads] of columns.entries()) {
    for (const [y, load] of loads.entries()) {
      if (load === 0) continue;
      context.fillStyle = colors[limits.findIndex((limit) => load <= limit)] ?? "";
      context.fillRect(x, y, 1, 1);
    }
  }
}

export function HeatMap({ history, spanMs, partitions }: HeatMapProps) {
  const { samples, intervalMs, rangeMs } = recentSamples(history, spanMs);
  const [fromMs, toMs] = rangeMs;
  const loads = new Map(samples.map(({ endMs, load }) => [Number(endMs), load]));
  const length = (toMs - fromMs) / intervalMs;
  const columns = Array.from({ length }, (_, x) => loads.get(fromMs + (x + 1) * intervalMs) ?? []);
  const loadMax = Math.max(0, ...columns.map((column) => Math.max(...column)));
  const limits = colorLimits(loadMax);
  const canvas = useRef<HTMLCanvasElement>(null);
  useLayoutEffect(() => draw(canvas.current, columns, limits), [history, spanMs, useStore(theme)]);
  const peakRow = columns.findLast((column) => column.includes(loadMax))?.indexOf(loadMax);
  const summary =
    peakRow === undefined
      ? "No load in this time range. Requests appear here within 20 seconds."
      : `The highest load was ${rounded(loadMax)} per second, in token range ${rowRange(peakRow)}.`;
  return (
    <figure class="heat-map">
      <div class="heat-map-tokens" aria-hidden>
        {[0, 0.25, 0.5, 0.75, 1].map((fraction) => (
          <span key={fraction}>{percent(fraction)}</span>
        ))}
      </div>
      <div class="heat-map-plot" role="img" aria-label={`Heat map of load by token range. ${summary}`}>
        <canvas ref={canvas} />
        {peakRow === undefined && <p>{summary}</p>}
        {partitions.map((partition) => {
          const [start, end] = tokenFractions(partition);
          return (
            <div
              key={partition.id}
              class="heat-map-partition"
              style={{ top: percent(start), height: percent(end - start) }}
            >
              {end - start >= LABEL_SHARE_MIN && <span>Partition {partition.id}</span>}
            </div>
          );
        })}
        <Tooltip {...{ columns, fromMs, intervalMs, partitions }} />
      </div>
      <div class="heat-map-times" aria-hidden>
        {[fromMs, (fromMs + toMs) / 2, toMs].map((timeMs) => (
          <span key={timeMs}>{time(timeMs)}</span>
        ))}
      </div>
      <figcaption class="row spread">
        <span>Estimated from one request in 16. A read counts 1 and a write 3.</span>
        <span class="heat-map-scale">
          Load per second, up to
          <span>
            {limits.map((limit, step) => (
              <span key={limit} style={{ borderColor: `var(--heat-${step})` }}>
                {compact.format(limit)}
              </span>
            ))}
          </span>
        </span>
      </figcaption>
    </figure>
  );
}

function Tooltip(props: { columns: number[][]; fromMs: number; intervalMs: number; partitions: Partition[] }) {
  const { columns, fromMs, intervalMs, partitions } = props;
  // The pointer's position, as fractions of the width and the height.
  const [position, setPosition] = useState<[number, number]>();
  const move = (event: PointerEvent) => {
    const { left, top, width, height } = (event.currentTarget as HTMLElement).getBoundingClientRect();
    const clamp = (fraction: number) => Math.min(Math.max(fraction, 0), 0.9999);
    setPosition([clamp((event.clientX - left) / width), clamp((event.clientY - top) / height)]);
  };
  const [x, y] = position ?? [0, 0];
  const [column, row] = [Math.floor(x * columns.length), Math.floor(y * ROWS)];
  const owner = partitions.find((partition) => y < tokenFractions(partition)[1]);
  const side = (fraction: number) => (fraction < 0.5 ? "12px" : "calc(-100% - 12px)");
  return (
    <div
      class="heat-map-overlay"
      onPointerMove={move}
      onPointerDown={move}
      onPointerLeave={() => setPosition(undefined)}
    >
      {position && (
        <div style={{ left: percent(x), top: percent(y), translate: `${side(x)} ${side(y)}` }}>
          <strong>Load {rounded(columns[column]?.[row] ?? 0)} per second</strong>
          <span>Token range {rowRange(row)}</span>
          {owner && <span>Now in partition {owner.id}</span>}
          <span>
            {time(fromMs + column * intervalMs)} to {time(fromMs + (column + 1) * intervalMs)}
          </span>
        </div>
      )}
    </div>
  );
}
