//! Full-screen terminal output and keyboard input for the demo.

use super::screen::{Line, Style};
use crossterm::{
    cursor::{Hide, MoveTo, Show},
    event::{self, KeyCode, KeyModifiers},
    execute, queue,
    style::{Print, StyledContent, Stylize},
    terminal::{
        Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode, window_size,
    },
};
use rustix::{
    process::{Signal, getpgrp, getpid, kill_process},
    termios::tcgetpgrp,
};
use std::{
    env,
    future::pending,
    io::{self, IsTerminal, Read, Write},
    thread,
};
use tokio::sync::mpsc;

const ESCAPE: u8 = 0x1b;
const KEYS_WAITING_MAX: usize = 16;

/// A terminal in full-screen mode. Dropping it restores the previous state.
pub struct Terminal {
    /// Whether standard input is a terminal in raw mode.
    is_raw: bool,
}

impl Terminal {
    /// Switches to full-screen mode. Returns `None` if the output is not a terminal that supports it.
    pub fn enter() -> Option<Terminal> {
        if !io::stdout().is_terminal() || is_in_background() || env::var_os("TERM").is_some_and(|name| name == "dumb") {
            return None;
        }
        // Without raw mode, the user must press Enter after each key.
        let terminal = Terminal { is_raw: io::stdin().is_terminal() && enable_raw_mode().is_ok() };
        execute!(io::stdout(), EnterAlternateScreen, Hide).ok().map(|()| terminal)
    }

    /// Redraws the screen with `lines`, clipped to the terminal's size.
    pub fn draw(&self, lines: &[Line]) -> io::Result<()> {
        let size = window_size().ok().filter(|size| size.rows > 0 && size.columns > 0);
        let (rows, columns) = size.map_or((24, 80), |size| (size.rows, size.columns));
        // Written at once, so that the screen does not flicker.
        let mut frame = Vec::new();
        for (row, line) in (0..rows).zip(lines) {
            queue!(frame, MoveTo(0, row))?;
            // Leave the last column empty, because erasing to the end of the line would delete a character there.
            let mut left = usize::from(columns - 1);
            for (style, text) in line {
                let text: String = text.chars().filter(|c| !c.is_control()).take(left).collect();
                left -= text.chars().count();
                queue!(frame, Print(styled(&text, *style)))?;
            }
            queue!(frame, Clear(ClearType::UntilNewLine))?;
        }
        queue!(frame, Clear(ClearType::FromCursorDown))?;
        write(frame)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Ignore errors, which mean that the terminal is already closed.
        let _ = execute!(io::stdout(), Show, LeaveAlternateScreen);
        let _ = disable_raw_mode();
    }
}

/// crossterm omits the colours if `NO_COLOR` is set.
fn styled(text: &str, style: Style) -> StyledContent<&str> {
    match style {
        Style::Plain => text.stylize(),
        Style::Strong => text.bold(),
        Style::Faint => text.dim(),
        Style::Good => text.dark_green(),
        Style::Notable => text.dark_yellow(),
        Style::Bad => text.dark_red(),
        Style::Accent => text.dark_cyan(),
    }
}

/// Returns whether this is a background job, which the kernel would stop if it read from the terminal or changed its
/// modes.
fn is_in_background() -> bool {
    tcgetpgrp(io::stdin()).is_ok_and(|foreground| foreground != getpgrp())
}

pub fn write(text: impl AsRef<[u8]>) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_ref())?;
    out.flush()
}

/// Key presses from standard input.
pub struct Keys(mpsc::Receiver<u8>);

impl Keys {
    pub fn listen(terminal: Option<&Terminal>) -> Keys {
        let (sender, receiver) = mpsc::channel(KEYS_WAITING_MAX);
        let is_raw = terminal.is_some_and(|terminal| terminal.is_raw);
        // Use a plain thread, because the runtime's shutdown would wait for a blocking read until the next key press.
        thread::spawn(move || if is_raw { read_events(&sender) } else { read_bytes(&sender) });
        Keys(receiver)
    }

    /// Returns the next key. After the end of input it never returns, so the demo keeps running until a signal arrives.
    pub async fn next(&mut self) -> u8 {
        match self.0.recv().await {
            Some(key) => key,
            None => pending().await,
        }
    }
}

/// In raw mode Ctrl-C is a key and not a signal, so this goes on even while the demo takes no keys.
fn read_events(sender: &mpsc::Sender<u8>) {
    while let Ok(event) = event::read() {
        match event.as_key_press_event().map(|key| (key.modifiers, key.code)) {
            Some((KeyModifiers::CONTROL, KeyCode::Char('c'))) => {
                let _ = kill_process(getpid(), Signal::INT);
            }
            Some((KeyModifiers::NONE, KeyCode::Char(key))) if key.is_ascii() => {
                let _ = sender.try_send(key as u8);
            }
            _ => {}
        }
    }
}

/// Reads from a pipe or a terminal in line mode. crossterm would open `/dev/tty` instead of a pipe.
fn read_bytes(sender: &mpsc::Sender<u8>) {
    let mut buffer = [0; 256];
    while !is_in_background()
        && let Ok(length @ 1..) = io::stdin().read(&mut buffer)
    {
        // Skip escape sequences: arrow keys and terminal responses end in letters that the user did not type.
        let keys = buffer[..length].iter().take_while(|byte| **byte != ESCAPE);
        if keys.copied().try_for_each(|key| sender.blocking_send(key)).is_err() {
            return;
        }
    }
}
