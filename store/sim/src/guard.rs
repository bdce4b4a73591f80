//! Catches panics during a run, so that a failed assertion in the core is reported like any other violation.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::sync::Once;

thread_local! {
    static GUARDED: Cell<bool> = const { Cell::new(false) };
    static MESSAGE: RefCell<String> = const { RefCell::new(String::new()) };
}

static HOOK: Once = Once::new();

/// Installs a panic hook that stores the message in `MESSAGE` while this thread is guarded, and otherwise calls the
/// previous hook.
fn install_hook() {
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if GUARDED.get() {
                MESSAGE.with_borrow_mut(|message| *message = text(panic));
            } else {
                before(panic);
            }
        }));
    });
}

fn text(panic: &PanicHookInfo<'_>) -> String {
    let message = panic.payload_as_str().unwrap_or("a panic without text");
    let location = panic.location().map_or(String::new(), |at| format!(" ({}:{})", at.file(), at.line()));
    format!("{message}{location}")
}

/// The result of `act`, or its panic message.
pub fn catch<T>(act: impl FnOnce() -> T) -> Result<T, String> {
    install_hook();
    let before = GUARDED.replace(true);
    let result = catch_unwind(AssertUnwindSafe(act));
    GUARDED.set(before);
    result.map_err(|_| MESSAGE.take())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_returned_as_text_with_its_location() {
        let message = catch(|| assert_eq!(1, 2, "one is not two")).unwrap_err();
        assert!(message.contains("one is not two") && message.contains("guard.rs"), "{message}");
        assert_eq!(catch(|| 3), Ok(3));
    }
}
