//! The thread that writes the access log, and counts the lines that it cannot write.

use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::Duration;

/// The wait for the reader of a full pipe that another process has made non-blocking.
const PAUSE: Duration = Duration::from_millis(10);

pub enum Message {
    /// Whole lines.
    Write(Vec<u8>),
    /// Answered once all earlier buffers are written.
    Flush(SyncSender<()>),
}

/// After an error, serving continues, and each further buffer is tried.
pub fn run(receiver: &Receiver<Message>, out: impl Write, dropped: &AtomicU64) {
    let (mut output, mut is_failing) = (Output { out, is_within_line: false }, false);
    for message in receiver {
        match message {
            Message::Write(buffer) => {
                let mut rest = &buffer[..];
                let outcome = output.write_lines(&mut rest);
                match (&outcome, is_failing) {
                    (Err(error), false) => tracing::warn!(
                        %error,
                        "cannot write the access log, so its lines are dropped: check what receives standard output"
                    ),
                    (Ok(()), true) => tracing::info!("the access log is written again"),
                    _ => {}
                }
                is_failing = outcome.is_err();
                let lost = rest.iter().filter(|byte| **byte == b'\n').count();
                dropped.fetch_add(lost as u64, Ordering::Relaxed);
            }
            Message::Flush(written) => _ = written.send(()),
        }
    }
}

struct Output<W> {
    out: W,
    is_within_line: bool,
}

impl<W: Write> Output<W> {
    /// Leaves in `rest` what was not written.
    fn write_lines(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        // The start of a lost line must not spoil the next one.
        if self.is_within_line {
            self.write(&mut &b"\n"[..])?;
        }
        self.write(rest)
    }

    fn write(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            match self.out.write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.is_within_line = rest.split_off(..count).is_some_and(|it| !it.ends_with(b"\n"))
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(PAUSE),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    /// Takes so many bytes, or fails, for each of the first calls.
    struct Scripted(std::vec::IntoIter<Result<usize, ErrorKind>>, Vec<u8>);

    impl Write for Scripted {
        fn write(&mut self, data: &[u8]) -> io::Result<usize> {
            self.1.write(&data[..self.0.next().unwrap_or(Ok(data.len()))?])
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn each_line_is_written_or_counted() {
        let full = Err(ErrorKind::StorageFull);
        for (script, written, lost) in [
            (vec![], "a1\na2\nb1\n", 0),
            (vec![Ok(1), Err(ErrorKind::WouldBlock), Ok(3), Err(ErrorKind::Interrupted)], "a1\na2\nb1\n", 0),
            (vec![Err(ErrorKind::BrokenPipe); 2], "", 3),
            (vec![Ok(0)], "b1\n", 2),
            (vec![Ok(3), full], "a1\nb1\n", 1),
            (vec![Ok(4), full], "a1\na\nb1\n", 1),
            (vec![Ok(4), full, full], "a1\na", 2),
        ] {
            let ((sender, receiver), dropped) = (channel(), AtomicU64::new(0));
            let mut out = Scripted(script.clone().into_iter(), Vec::new());
            for lines in ["a1\na2\n", "b1\n"] {
                sender.send(Message::Write(lines.into())).unwrap();
            }
            drop(sender);
            run(&receiver, &mut out, &dropped);
            assert_eq!(
                (str::from_utf8(&out.1).unwrap(), dropped.into_inner()),
                (written, lost),
                "{script:?}"
            );
        }
    }
}
