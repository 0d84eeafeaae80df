"""Translates the Java regular expressions of AWS's models to the syntax of the regex-lite crate."""

import re

TOKEN = re.compile(r"\\u[0-9a-fA-F]{4}|\\x[0-9a-fA-F]{2}|\\p\{\w+\}|\\.|.", re.DOTALL)
SURROGATE_PAIR = re.compile(r"\\u(D[89AB]..)\\u(D[C-F]..)", re.IGNORECASE)
CLASSES = {r"\p{Print}": " -~", r"\p{Alnum}": "a-zA-Z0-9", r"\p{Alpha}": "a-zA-Z", r"\p{Digit}": "0-9"}
CLASSES |= {"\\" + letter: "\\" + letter for letter in "dDsSwW"}


class Untranslatable(Exception):
    """The pattern uses a feature that has no linear-time equivalent in regex-lite."""


def translate(pattern):
    """Returns one or two expressions. A text matches the pattern if it matches the first and not the second."""
    pattern = SURROGATE_PAIR.sub(join_surrogates, pattern)
    tokens = TOKEN.findall(pattern)
    denied = []
    if tokens[:3] == list("(?!"):
        end = group_end(tokens)
        denied.append(f"^(?:{convert(tokens[3:end])})")
        tokens = tokens[end + 1 :]
    if tokens[-6:-2] == list("(?<!") and tokens[-1] == ")":
        denied.append(f"{convert(tokens[-2:-1])}$")
        tokens = tokens[:-6]
    # A lookaround applies to only one alternative, but the second expression would apply to all of them.
    if denied and any(token == "|" and depth == 0 for token, depth in depths(tokens)):
        raise Untranslatable("a lookaround in an alternative")
    return [f"^(?:{convert(tokens)})$", *(["|".join(denied)] if denied else [])]


def join_surrogates(found):
    return chr(0x10000 + ((int(found[1], 16) - 0xD800) << 10) + int(found[2], 16) - 0xDC00)


def depths(tokens):
    """Yields each token with the number of groups and classes that are open after it."""
    groups, in_class = 0, False
    for token in tokens:
        in_class = token != "]" if in_class else token == "["
        groups += 0 if in_class else (token == "(") - (token == ")")
        yield token, groups + in_class


def group_end(tokens):
    return next(position for position, (_, depth) in enumerate(depths(tokens)) if depth == 0)


def literal(token):
    """Returns an expression for one character that is valid inside and outside a class."""
    if token in (r"\r", r"\n", r"\t"):
        return token
    if len(token) > 2 and token[1] in "ux":
        token = chr(int(token[2:], 16))
    elif len(token) > 1 and token[1].isalnum():
        raise Untranslatable(token)
    character = token[-1]
    if not " " <= character <= "~":
        return f"\\x{{{ord(character):X}}}"
    return "\\" + character if character in r"\.+*?()|[]{}^$#&-~" else character


def convert(tokens):
    out, rest = "", list(tokens)
    while rest:
        token = rest.pop(0)
        if token == "[":
            end = rest.index("]")
            out += convert_class(rest[:end])
            del rest[: end + 1]
        elif token == "(" and rest[0] == "?" and rest[1] != ":":
            raise Untranslatable("a lookaround or a flag")
        elif token in ("*", "+", "?", "}") and rest[:1] == ["+"]:
            raise Untranslatable("a possessive quantifier")
        elif token in CLASSES:
            out += f"[{CLASSES[token]}]"
        else:
            out += token if len(token) == 1 else literal(token)
    return out


def convert_class(rest):
    if "[" in rest or "&&" in "".join(rest):
        raise Untranslatable("a nested class")
    out = rest.pop(0) if rest[0] == "^" else ""
    while rest:
        token = rest.pop(0)
        out += CLASSES.get(token) or literal(token)
        if token not in CLASSES and len(rest) > 1 and rest[0] == "-":
            out += "-" + literal(rest[1])
            del rest[:2]
    return f"[{out}]"
