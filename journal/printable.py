"""Make text from a file safe to print on a terminal."""


def replace_unprintable(text: str, replacement: str = "?") -> str:
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else replacement for c in text)
