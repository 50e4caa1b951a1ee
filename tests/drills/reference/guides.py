"""Reads the sections of the manual, with their commands and the output that they show."""

import re
import textwrap
from dataclasses import dataclass
from pathlib import Path

from support.cluster import Failed

ROOT = Path(__file__).resolve().parents[3]
GUIDES = ROOT / "docs" / "operate"
BLOCK = re.compile(r"(?ms)^ *```(\w*)\n(.*?)^ *```$")
PROMPT = re.compile(r"(\$|(?:all|(?:db|far)\d*)(?:,\w+)*#) (.*)")
# Blocks in these languages show output. `tests/repo/docs` replays the sessions.
OUTPUT = ("text", "session")


@dataclass(frozen=True)
class Command:
    # `$`, or the machines that run the command, as in `db1,db2`.
    prompt: str
    text: str
    shown: tuple[str, ...] = ()

    def replace(self, words: dict[str, str]) -> "Command":
        """Replaces all these words at once, so that two of them can swap places."""

        def replaced(text: str) -> str:
            return re.sub("|".join(map(re.escape, words)), lambda found: words[found[0]], text) if words else text

        return Command(replaced(self.prompt), replaced(self.text), tuple(map(replaced, self.shown)))

    def is_shown_by(self, output: str) -> bool:
        """Whether the output has each shown line. `…` stands for anything, and columns may have any width."""
        lines = [" ".join(line.split()) for line in output.splitlines()]
        patterns = (re.escape(" ".join(line.split())).replace("…", ".*") for line in self.shown)
        return all(any(re.fullmatch(pattern, line) for line in lines) for pattern in patterns)

    def with_any_numbers(self) -> "Command":
        """For output with measurements: only the numbers in the names of nodes have to match."""
        number = r"(?<![\w:.])(?<!^)\d[\d.:]*( [KM]?i?B\b)?|^ *\d+(?= )"
        return Command(self.prompt, self.text, tuple(re.sub(number, "…", line) for line in self.shown))


def parse(console: str) -> list[Command]:
    commands: list[Command] = []
    for line in textwrap.dedent(console).strip().splitlines():
        if found := PROMPT.fullmatch(line):
            commands.append(Command(found[1].rstrip("#"), found[2]))
        elif commands:
            last = commands.pop()
            commands.append(Command(last.prompt, last.text, (*last.shown, line)))
        else:
            raise Failed(f"a console block begins without a prompt: {line}")
    return commands


class Section:
    """The text below a heading. Each command and each file in it can be taken once."""

    def __init__(self, name: str, text: str) -> None:
        self.name, self.text = name, text
        self.commands: list[Command] = []
        self.files: list[tuple[str, str]] = []
        for language, block in BLOCK.findall(text):
            if language == "console":
                self.commands += parse(block)
            elif any(PROMPT.fullmatch(line.strip()) for line in block.splitlines()):
                raise Failed(f"{name} has a prompt outside a console block")
            elif language in ("", "sh"):
                self.commands += [Command("$", line.strip()) for line in block.splitlines()]
            else:
                self.files.append((language, textwrap.dedent(block)))

    def is_procedure(self) -> bool:
        """Whether the section has commands, settings or numbered steps."""
        return bool(self.left() or re.search(r"(?m)^1\. ", self.text))

    def left(self) -> list[str]:
        files = [text for language, text in self.files if language not in OUTPUT]
        return [command.text for command in self.commands] + files

    def take(self, part: str) -> Command:
        """Returns the next command, which must contain `part`."""
        if not self.commands or part not in self.commands[0].text:
            raise Failed(f"the next command of {self.name} has no `{part}`: {self.commands[:1]}")
        return self.commands.pop(0)

    def take_before(self, part: str) -> list[Command]:
        count = next((at for at, command in enumerate(self.commands) if part in command.text), None)
        if count is None:
            raise Failed(f"no command of {self.name} has `{part}`")
        return [self.commands.pop(0) for _ in range(count)]

    def take_all(self) -> list[Command]:
        commands, self.commands = self.commands, []
        return commands

    def file(self, language: str) -> str:
        for at, (other, _) in enumerate(self.files):
            if other == language:
                return self.files.pop(at)[1]
        raise Failed(f"{self.name} has no further block of {language}")

    def inline(self, start: str) -> str:
        """Returns the first code within a sentence that begins with `start`."""
        for code in re.findall("`([^`]+)`", BLOCK.sub("", self.text)):
            if code.startswith(start):
                return " ".join(code.split())
        raise Failed(f"{self.name} does not mention `{start}`")


def sections(page: str) -> dict[str, Section]:
    """Returns the sections of a page by the names that links have for them, such as `zones.md#three-zones`."""
    found = {}
    # A comment in a block of code is no heading.
    text = BLOCK.sub(lambda block: block[0].replace("\n#", "\n\0#"), (GUIDES / page).read_text())
    for part in re.split(r"(?m)^#+ ", text)[1:]:
        title, _, body = part.replace("\0", "").partition("\n")
        name = f"{page}#" + re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
        if name in found:
            raise Failed(f"two sections have the name {name}")
        found[name] = Section(name, body)
    return found


def section(name: str) -> Section:
    if found := sections(name.partition("#")[0]).get(name):
        return found
    raise Failed(f"the manual has no section {name}")


def all_sections() -> dict[str, Section]:
    return {name: found for page in sorted(GUIDES.glob("*.md")) for name, found in sections(page.name).items()}
