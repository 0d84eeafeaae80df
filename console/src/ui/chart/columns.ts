/** The times of the samples, then the values of each series. `null` interrupts a line. */
export type Columns = [number[], ...(number | null)[][]];

/** Returns the columns that uPlot draws, with a gap wherever two samples are more than an interval apart. */
export function toColumns(timesMs: number[], series: (number | undefined)[][], intervalMs: number): Columns {
  const points = timesMs.flatMap((time, index) => {
    const next = (timesMs[index - 1] ?? time) + intervalMs;
    const gap = time > next ? [{ time: next, index: -1 }] : [];
    return [...gap, { time, index }];
  });
  return [points.map(({ time }) => time), ...series.map((values) => points.map(({ index }) => values[index] ?? null))];
}

/** Returns the indexes of the values that no line reaches, because both adjacent values are missing. */
export function isolatedIndexes(values: ArrayLike<number | null | undefined>): number[] {
  const has = (index: number) => typeof values[index] === "number";
  return Array.from(values, (_, index) => index).filter((index) => has(index) && !has(index - 1) && !has(index + 1));
}
