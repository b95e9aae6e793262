"""The syntax of Git's configuration files."""

from __future__ import annotations

import codecs
import re
from typing import TypeAlias

# A key such as `section.Subsection.name`, with section and name in lower case, and its value.
Setting: TypeAlias = tuple[bytes, bytes]

KEY = re.compile(rb"([A-Za-z][A-Za-z0-9-]*)[ \t]*(=?)")
ESCAPES = {b"\n": b"", b"n": b"\n", b"t": b"\t", b"b": b"\b"}


def end_of_line(text: bytes, place: int) -> int:
    """The place of the next line break, or the end."""
    end = text.find(b"\n", place)
    return len(text) if end < 0 else end


def settings_in(text: bytes) -> list[Setting]:
    """Git refuses a malformed file. Here only the malformed lines are lost, so the rules in the others still hold."""
    text = text.removeprefix(codecs.BOM_UTF8).replace(b"\r\n", b"\n")
    section, settings, place = b"", [], 0
    while place < len(text):
        if text.startswith(b"[", place):
            section, place = read_section(text, place + 1)
        elif found := KEY.match(text, place):
            value, place = read_value(text, found.end()) if found[2] else (b"true", found.end())
            settings.append((section + b"." + found[1].lower(), value))
        else:
            place = place + 1 if text[place : place + 1].isspace() else end_of_line(text, place)
    return settings


def read_section(text: bytes, place: int) -> tuple[bytes, int]:
    """The name behind a `[`, and the place after it."""
    section, is_quoted = bytearray(), False
    while (byte := text[place : place + 1]) not in (b"", b"\n"):
        place += 1
        if byte == b'"':
            is_quoted = not is_quoted
            section += b"." * is_quoted
        elif is_quoted and byte == b"\\":
            section += text[place : place + 1]
            place += 1
        elif is_quoted:
            section += byte
        elif byte == b"]":
            break
        elif byte not in b" \t":
            section += byte.lower()
    return bytes(section), place


def read_value(text: bytes, place: int) -> tuple[bytes, int]:
    """The value behind a `=`, and the place after it."""
    # `end` leaves out the spaces at the end that are not quoted.
    value, end, is_quoted = bytearray(), 0, False
    while (byte := text[place : place + 1]) not in (b"", b"\n"):
        place += 1
        if byte in b"#;" and not is_quoted:
            place = end_of_line(text, place)
        elif byte in b" \t" and not is_quoted:
            value += byte if value else b""
        else:
            if byte == b'"':
                is_quoted = not is_quoted
            elif byte == b"\\":
                value += ESCAPES.get(text[place : place + 1], text[place : place + 1])
                place += 1
            else:
                value += byte
            end = len(value)
    return bytes(value[:end]), place
