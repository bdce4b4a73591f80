//! Reads passwords from standard input, without echo if it is a terminal.

use std::io::{self, BufRead, Read};

use nix::sys::termios::{self, LocalFlags, SetArg, SpecialCharacterIndices, Termios};

use crate::Error;
use crate::command::write;

/// Ctrl-C.
const INTERRUPT: u8 = 3;

/// Prints `prompt` and reads a password, without the spaces around it.
pub fn ask(prompt: &str) -> Result<String, Error> {
    let typed = {
        // Disable echo before printing the prompt, because the input may follow immediately.
        let quiet = Quiet::begin();
        write(prompt.as_bytes())?;
        read(&mut io::stdin().lock(), quiet.is_some())
    };
    // The terminal did not echo the newline.
    write(b"\n")?;
    Ok(typed?.trim().to_owned())
}

/// The first word of standard input, without a prompt.
pub fn from_input() -> Result<String, Error> {
    let line = read(&mut io::stdin().lock(), false)?;
    Ok(line.split_whitespace().next().unwrap_or_default().to_owned())
}

/// Prompts twice, so that a typo does not lock the user out.
pub fn choose(user: &str) -> Result<String, Error> {
    let password = ask(&format!("Password of {user}: "))?;
    if password.is_empty() {
        return Err(Error::Arguments("empty password"));
    }
    if ask(&format!("Type password of {user} again for confirmation: "))? != password {
        return Err(Error::Arguments("given passwords are different"));
    }
    Ok(password)
}

fn read(input: &mut impl BufRead, is_terminal: bool) -> Result<String, Error> {
    let mut line = Vec::new();
    for byte in input.bytes() {
        match byte? {
            b'\n' => break,
            INTERRUPT if is_terminal => return Err(Error::Interrupted),
            byte => line.push(byte),
        }
    }
    String::from_utf8(line).map_err(|_| Error::Arguments("the password is not UTF-8"))
}

/// Disables the terminal's echo until dropped.
struct Quiet {
    before: Termios,
}

impl Quiet {
    /// `None` if standard input is not a terminal.
    fn begin() -> Option<Quiet> {
        let before = termios::tcgetattr(io::stdin()).ok()?;
        let mut quiet = before.clone();
        // Make Ctrl-C end the line instead of killing the process, which would leave echo disabled.
        quiet.local_flags.remove(LocalFlags::ECHO | LocalFlags::ISIG);
        quiet.control_chars[SpecialCharacterIndices::VEOL as usize] = INTERRUPT;
        termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &quiet).ok()?;
        Some(Quiet { before })
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        // If the terminal is gone, there is nothing to restore.
        let _ = termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &self.before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_one_line_and_ctrl_c_counts_on_terminals_only() {
        let mut input = &b"one\nt\x03wo\n"[..];
        assert_eq!(read(&mut input, true).unwrap(), "one");
        assert!(matches!(read(&mut input, true), Err(Error::Interrupted)));
        assert_eq!(read(&mut &b"t\x03wo"[..], false).unwrap(), "t\x03wo");
        assert!(matches!(read(&mut &b"\xff\n"[..], false), Err(Error::Arguments(_))));
    }
}
