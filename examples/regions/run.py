"""Runs two regions with a global table, slows down and then cuts the link between them, and writes an HTML report.

make regions                                # takes 70 seconds; then open regions.html
make regions DELAY=80 CUT=10 SECONDS=60     # added one-way delay (ms), outage (s), total duration (s)
"""

import argparse
import os
import sys
from pathlib import Path

from demo import Demo
from summary import Timeline, summarize
from page import page

CONNECTED_SECONDS_MIN = 4


def options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--delay", type=int, default=80, help="added one-way delay of the link, in milliseconds")
    parser.add_argument("--cut", type=float, default=10, help="duration of the link outage, in seconds")
    parser.add_argument("--seconds", type=float, default=60, help="duration of the writes, in seconds")
    parser.add_argument("--out", type=Path, default="regions.html", help="path of the HTML report")
    args = parser.parse_args()
    if "STATOR_BINARY" not in os.environ:
        parser.error("run this script with `make regions`, which builds the program first")
    if not 1 <= args.delay <= 2_000:
        parser.error("DELAY must be 1 to 2000 milliseconds")
    if not 1 <= args.cut <= 600:
        parser.error("CUT must be 1 to 600 seconds")
    if not args.cut + CONNECTED_SECONDS_MIN <= args.seconds <= 3_600:
        least = args.cut + CONNECTED_SECONDS_MIN
        parser.error(f"with CUT={args.cut:g}, SECONDS must be {least:g} to 3600")
    if not args.out.parent.is_dir():
        parser.error(f"the folder {args.out.parent} does not exist: create it, or change OUT")
    if args.out.is_dir():
        parser.error(f"{args.out} is a folder: OUT must be the path of the report file")
    return args


def log(text):
    print(text, flush=True)


def experiment(args):
    """Runs the experiment and returns whether both regions end up equal and correct."""
    timeline = Timeline.of(args.seconds, args.cut, args.delay)
    timetable = [
        (0, "", "both regions write"),
        (timeline.slow[0], "s", f"the link is slow: {timeline.delay_ms} ms added each way"),
        (timeline.slow[1], "r", "the link is fast again"),
        (timeline.cut[0], "l", "the link is cut; both regions keep writing"),
        (timeline.cut[1], "r", "the link is restored"),
        (timeline.seconds, "", "writes have stopped; comparing the regions"),
    ]
    with Demo(timeline.delay_ms) as demo:
        for second, key, text in timetable:
            demo.until(second)
            demo.press(key)
            log(f"{second:5.0f} s  {text}")
        findings = demo.end()
    is_good = findings["regions_equal"] and not findings["lost"] and not findings["wrong_accounts"]
    verdict, rows = summarize(demo.traffic, timeline, findings, is_good)
    args.out.write_text(page(demo.traffic, timeline, is_good, verdict, rows), encoding="utf-8")
    log("\n" + " ".join(verdict) + "\n")
    for name, value in rows:
        log(f"  {name:<52} {value}")
    log(f"\nReport: {args.out}")
    return is_good


def main():
    try:
        if not experiment(options()):
            sys.exit("This is a bug in Stator.")
    except KeyboardInterrupt:
        sys.exit("interrupted")
    except (RuntimeError, BrokenPipeError) as error:
        sys.exit(f"The experiment ended early: {error}")


if __name__ == "__main__":
    main()
