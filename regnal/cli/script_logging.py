"""Logging setup for the helper commands that the daemon runs."""

import logging

logger = logging.getLogger(__name__)


def configure_script_logging(file: str | None = None) -> None:
    """Log to `file`, or to standard error if `file` is None or cannot be written."""
    log_format = "%(asctime)s %(levelname)s: %(message)s"
    try:
        logging.basicConfig(filename=file, format=log_format, level=logging.INFO)
    except OSError as error:
        logging.basicConfig(format=log_format, level=logging.INFO)
        logger.warning("The log cannot be written to %s: %s", file, error.strerror)
