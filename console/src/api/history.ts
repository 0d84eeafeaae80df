// Follows the nodes' samples of the last hour. See docs/design/balancer.md#history-for-the-console.

/** The members that the replies of GetMetrics and GetHeatMap share. */
export interface History<Sample extends { endMs: bigint }> {
  intervalMs: bigint;
  nowMs: bigint;
  samples: Sample[];
  unresponsiveNodes: bigint[];
}

const RETENTION_MS = 3_600_000n;
/** The nodes report an interval this long after its end. */
const REPORTING_DELAY_MS = 2_500;
const SPAN_MIN_MS = 60_000;

/** Returns the last hour's samples. It requests only those that `previous` lacks, unless `previous` is outdated. */
export async function extendHistory<Sample extends { endMs: bigint }>(
  request: (afterMs: bigint) => Promise<History<Sample>>,
  previous?: History<Sample>,
): Promise<History<Sample>> {
  const afterMs = previous?.samples.at(-1)?.endMs ?? 0n;
  const reply = await request(afterMs);
  if (!previous || afterMs === 0n) return reply;
  const hasClockGoneBack = reply.nowMs < afterMs;
  // A node that responds again may have counts for intervals that were received without them.
  const hasNodeReturned = previous.unresponsiveNodes.some((node) => !reply.unresponsiveNodes.includes(node));
  if (hasClockGoneBack || hasNodeReturned) return request(0n);
  const retained = previous.samples.filter(({ endMs }) => endMs > reply.nowMs - RETENTION_MS);
  return { ...reply, samples: [...retained, ...reply.samples] };
}

/**
 * Returns the samples of the last `spanMs`, and the times between which to draw them. The range ends with the latest
 * reported interval. It is shorter if the history is, so that the charts of a new cluster are not mostly empty.
 */
export function recentSamples<Sample extends { endMs: bigint }>(history: History<Sample>, spanMs: number) {
  const intervalMs = Number(history.intervalMs);
  const toMs = Math.floor((Number(history.nowMs) - REPORTING_DELAY_MS) / intervalMs) * intervalMs;
  const oldestMs = Number(history.samples[0]?.endMs ?? 0) - intervalMs;
  const fromMs = Math.max(toMs - spanMs, Math.min(oldestMs, toMs - SPAN_MIN_MS));
  const samples = history.samples.filter(({ endMs }) => endMs > fromMs);
  const rangeMs: [number, number] = [fromMs, toMs];
  return { samples, timesMs: samples.map(({ endMs }) => Number(endMs)), intervalMs, rangeMs };
}
