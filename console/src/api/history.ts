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

/**
 * Returns the last hour's samples. It requests only those that `previous` lacks, unless `previous` is outdated.
 * `total` returns the sum of a sample's counts.
 */
export async function extendHistory<Sample extends { endMs: bigint }>(
  request: (afterMs: bigint) => Promise<History<Sample>>,
  total: (sample: Sample) => number,
  previous?: History<Sample>,
): Promise<History<Sample>> {
  const afterMs = previous?.samples.at(-1)?.endMs ?? 0n;
  const reply = await request(afterMs);
  if (!previous || afterMs === 0n) return reply;
  // The clock has gone back.
  if (reply.nowMs < afterMs) return request(0n);
  const retained = previous.samples.filter(({ endMs }) => endMs > reply.nowMs - RETENTION_MS);
  if (previous.unresponsiveNodes.some((node) => !reply.unresponsiveNodes.includes(node))) {
    // A node that responds again has the counts that were missing, unless it has restarted and lost even older ones.
    const all = await request(0n);
    const byTotal = [...retained, ...all.samples].sort((left, right) => total(left) - total(right));
    const largest = [...new Map(byTotal.map((sample) => [sample.endMs, sample])).values()];
    return { ...all, samples: largest.sort((left, right) => Number(left.endMs - right.endMs)) };
  }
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
