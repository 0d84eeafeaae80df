"""Runs `stator demo` in a terminal, kills a node, and saves the output as an animated SVG (`make picture`)."""

import os
import pty
import re
import select
import subprocess
import sys
import termios
import time
from html import escape
from pathlib import Path

# When to press which key, in seconds after the cluster becomes healthy.
KEYS = [(5, "k"), (13, "r"), (19, "q")]
FRAME_SECONDS = 0.5
COLUMNS, ROWS = 80, 24
CELL_WIDTH, CELL_HEIGHT, MARGIN = 9, 19, 14
COLORS = {
    "": "#d8dbe0",
    "1": "#ffffff",
    "2": "#8b93a1",
    "38;5;1": "#ff7b72",
    "38;5;2": "#56d364",
    "38;5;3": "#e3b341",
    "38;5;6": "#58c4dc",
}
BARS = "▁▂▃▄▅▆▇█"
FRAME = re.compile(r"\x1b\[1;1H(.*?)\x1b\[K\x1b\[J", re.S)
NEXT_ROW = re.compile(r"\x1b\[K\x1b\[\d+;1H")
SPAN = re.compile(r"(?:\x1b\[(?:0|39|([0-9;]+))m)?([^\x1b]*)")
TOKEN = re.compile(r"(?<=#token=)\w+")


class Screen:
    """A program that runs in a pseudo-terminal."""

    def __init__(self, command, **more):
        self.terminal, inner = pty.openpty()
        termios.tcsetwinsize(inner, (ROWS, COLUMNS))
        environment = (
            {name: value for name, value in os.environ.items() if name != "NO_COLOR"} | {"TERM": "xterm"} | more
        )
        # In this session, the program would get the size of our own terminal from /dev/tty.
        streams = {"stdin": inner, "stdout": inner, "stderr": inner}
        self.process = subprocess.Popen(command, **streams, env=environment, start_new_session=True)
        os.close(inner)
        self.output = b""

    def read(self, seconds):
        """Collects output for `seconds`, or until the program exits."""
        until = time.monotonic() + seconds
        while select.select([self.terminal], [], [], max(0, until - time.monotonic()))[0]:
            try:
                self.output += os.read(self.terminal, 1 << 16)
            except OSError:
                return

    def press(self, key):
        os.write(self.terminal, key.encode())

    def rows(self):
        """Returns the latest complete frame: for each row, a tuple of (style, text) spans."""
        frames = FRAME.findall(self.output[-(1 << 16) :].decode(errors="replace"))
        rows = NEXT_ROW.split(frames[-1]) if frames else []
        return [tuple((style, text) for style, text in SPAN.findall(row) if text) for row in rows]

    def text(self):
        return "\n".join("".join(text for _, text in row) for row in self.rows())


def record(binary):
    """Returns the frames of one run, without the console's token."""
    screen, frames = Screen([binary, "demo"]), []
    while "HEALTHY" not in screen.text():
        screen.read(0.1)
        if screen.process.poll() is not None:
            sys.exit(screen.output.decode())
    for second, key in KEYS:
        while len(frames) * FRAME_SECONDS < second:
            screen.read(FRAME_SECONDS)
            frames.append([tuple((style, TOKEN.sub("...", text)) for style, text in row) for row in screen.rows()])
        screen.press(key)
    screen.read(90)
    if screen.process.wait(1) != 0:
        sys.exit("the demo's final check failed")
    return frames


def draw_row(number, row):
    """Returns a row's SVG shapes. Font widths vary, so bars are rectangles and text has explicit positions."""
    shapes, column, bottom = [], 0, MARGIN + (number + 1) * CELL_HEIGHT - 4
    for style, text in row:
        for found in re.finditer(rf"[{BARS}■]|[^\s{BARS}■]+(?: [^\s{BARS}■]+)*", text):
            x, word, fill = MARGIN + (column + found.start()) * CELL_WIDTH, found.group(), f'fill="{COLORS[style]}"'
            if word in BARS or word == "■":
                height = 9 if word == "■" else 2 * BARS.index(word) + 1
                shapes.append(f'<path d="M{x} {bottom}h8v-{height}h-8z" {fill}/>')
            else:
                bold = ' font-weight="bold"' if style == "1" else ""
                length = len(word) * CELL_WIDTH
                shapes.append(f'<text x="{x}" y="{bottom}" textLength="{length}" {fill}{bold}>{escape(word)}</text>')
        column += len(text)
    return shapes


def picture(frames):
    """Returns the SVG. Each shape is defined once and is visible only in the frames that contain it.

    Viewers that do not support animation show a frame near the middle.
    """
    times_by_shape = {}
    for at, rows in enumerate(frames):
        for shape in (shape for number, row in enumerate(rows) for shape in draw_row(number, row)):
            times_by_shape.setdefault(shape, set()).add(at)
    groups = {}
    for shape, times in times_by_shape.items():
        groups.setdefault(frozenset(times), []).append(shape)
    body = []
    for times, shapes in groups.items():
        transitions = [at for at in range(len(frames)) if at == 0 or (at in times) != (at - 1 in times)]
        values = ";".join("visible" if at in times else "hidden" for at in transitions)
        key_times = ";".join(f"{at / len(frames):.3f}" for at in transitions)
        timing = (
            f'keyTimes="{key_times}" dur="{len(frames) * FRAME_SECONDS}s" calcMode="discrete" repeatCount="indefinite"'
        )
        animation = f'<animate attributeName="visibility" values="{values}" {timing}/>' if len(transitions) > 1 else ""
        visibility = "visible" if len(frames) * 3 // 5 in times else "hidden"
        body.append(f'<g visibility="{visibility}">{animation}{"".join(shapes)}</g>')
    width, height = COLUMNS * CELL_WIDTH + 2 * MARGIN, ROWS * CELL_HEIGHT + 2 * MARGIN
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" '
        'font-family="monospace" font-size="15">'
    )
    title = "<title>stator demo: a node is killed while a shop takes orders</title>"
    return "\n".join(
        [head, title, f'<rect width="{width}" height="{height}" rx="8" fill="#161b22"/>', *body, "</svg>\n"]
    )


if __name__ == "__main__":
    Path(sys.argv[2]).write_text(picture(record(sys.argv[1])), encoding="utf-8")
