import { useLayoutEffect, useRef } from "preact/hooks";
import { count, dateTime, time } from "../../ui/format.ts";
import { parseError, parseReport } from "./calls.ts";
import type { LogEvent } from "./latestEvents.ts";

const LINE_LENGTH_MAX = 4_000;
/** Scroll positions are fractional, so the end is not reached exactly. */
const END_TOLERANCE_PX = 8;

function classOf(message: string): string | undefined {
  if (parseError(message) || parseReport(message)?.fault || /^\[ERROR\]\t|\tERROR\t/.test(message)) return "error-text";
  return /^(START|END|REPORT) RequestId: /.test(message) ? "muted" : undefined;
}

function textOf(message: string): string {
  // AWS's runtime clients separate the lines of a stack trace with carriage returns, to keep them in one event.
  const text = message.slice(0, LINE_LENGTH_MAX).replaceAll("\r", "\n").trimEnd();
  const omitted = message.length - LINE_LENGTH_MAX;
  return omitted > 0 ? `${text}… (${count(omitted)} more characters)` : text;
}

/** Log events, oldest first. The view stays at the newest line until the user scrolls up, which calls `onLeaveEnd`. */
export function LogLines({ events, onLeaveEnd }: { events: LogEvent[]; onLeaveEnd?: () => void }) {
  const [ref, isAtEnd] = [useRef<HTMLElement>(null), useRef(true)];
  const lastTop = useRef(0);
  useLayoutEffect(() => {
    if (isAtEnd.current) ref.current?.scrollTo(0, ref.current.scrollHeight);
  }, [ref, isAtEnd, events]);
  const onScroll = () => {
    if (!ref.current) return;
    const { scrollTop, scrollHeight, clientHeight } = ref.current;
    if (scrollHeight - scrollTop - clientHeight < END_TOLERANCE_PX) {
      isAtEnd.current = true;
    } else if (scrollTop < lastTop.current) {
      isAtEnd.current = false;
      onLeaveEnd?.();
    }
    lastTop.current = scrollTop;
  };
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users can scroll only an element with the focus.
    <section ref={ref} class="code-block lambda-log" aria-label="Log lines" tabIndex={0} onScroll={onScroll}>
      {events.map(({ eventId, timestamp, message }) => (
        <div key={eventId}>
          <time class="muted" title={dateTime(timestamp)}>
            {time(timestamp)}.{String(timestamp % 1_000).padStart(3, "0")}
          </time>
          <span class={classOf(message)}>{textOf(message)}</span>
        </div>
      ))}
    </section>
  );
}
