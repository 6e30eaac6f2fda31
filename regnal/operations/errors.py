"""The errors that end a command without a traceback."""


class CommandError(Exception):
    """A failure whose message tells the administrator what happened and what to do."""


class PromptAborted(Exception):
    """The administrator pressed Ctrl-C at a prompt, or its input has ended."""
