"""Parse the end of a run's output: the last message, its code, and the commands to run next."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from kafka_rolling_restart.output.incidents import as_comments
from kafka_rolling_restart.procedure import steps_of

MESSAGE_WITH_CODE = re.compile(r"(?P<message>.*) \[(?P<code>[a-z0-9-]+)\]$")


@dataclass(frozen=True)
class Ending:
    """The last message of a run, and the lines below it."""

    message: str = ""  # the whole line without its code
    code: str = ""  # empty if the message has no code
    commands: tuple[str, ...] = ()
    steps: tuple[str, ...] = ()  # the comments below the message, each followed by its command

    @property
    def text(self) -> str:
        """The message with its steps."""
        return "\n".join([self.message, *self.steps])


def steps_of_error(error) -> list[str]:
    """Return the steps that would be printed below an error, each followed by its command."""
    return list(ending_of(["error [code]", *as_comments(steps_of(error.incidents))]).steps)


def ending_of(lines: Sequence[str]) -> Ending:
    """Return the last line that has a code, with the steps and commands below it."""
    for index in reversed(range(len(lines))):
        match = MESSAGE_WITH_CODE.match(lines[index].rstrip("\n"))
        if match:
            below = [line.rstrip("\n") for line in lines[index + 1 :]]
            comments = "\n".join(line for line in below if line.startswith("# "))
            steps = tuple(comments.replace("\n#    ", " ").splitlines())
            commands = tuple(line for line in below if not line.startswith("# "))
            return Ending(match["message"], match["code"], commands, steps)
    return Ending(lines[-1].rstrip("\n") if lines else "")
