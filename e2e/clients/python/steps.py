"""What the clients here share: a line for each step that held, and the end at the first that does not."""
import faulthandler
import sys

WAIT_SECONDS = 20
# A client that hangs ends after this long and says where it was: not every call takes a timeout.
faulthandler.dump_traceback_later(5 * WAIT_SECONDS, exit=True)


def check(step: str, condition: bool, seen: object) -> None:
    if not condition:
        sys.exit(f"{step}: {seen!r}")
    print(f"ok {step}", flush=True)


def lose_the_first_member() -> None:
    """The test kills that member, and responds with a line."""
    print("lose the first member", flush=True)
    if not sys.stdin.readline():
        sys.exit("the test did not kill the member")
