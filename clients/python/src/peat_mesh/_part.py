"""The file that a download writes to until it is complete."""

import os
import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO
from uuid import uuid4


def open_part(target: Path, blob_hash: str) -> tuple[Path, BinaryIO]:
    """Opens the part that an earlier download has left beside `target`, at its end, or a new one."""
    if re.fullmatch("[0-9a-f]{64}", blob_hash):
        path = target.with_name(f".{blob_hash}.part")
        with suppress(OSError):
            return path, _claim(path)
    path = target.with_name(f".{uuid4().hex}.part")
    return path, path.open("xb")


def close_unless_locked(file: BinaryIO) -> None:
    """Prepares a rename or removal. Windows needs a closed file for that, and other systems must hold the lock."""
    if sys.platform == "win32":
        file.close()


def _claim(path: Path) -> BinaryIO:
    """Opens a file of this user, unless another download has it. The lock ends with the process."""
    if sys.platform == "win32":
        raise OSError("this system has no file locks that end with their process")
    import fcntl

    file = os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o666), "r+b")
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        facts = os.fstat(file.fileno())
        # The other download may have just made it its target.
        if facts.st_uid != os.geteuid() or facts.st_nlink != 1 or not os.path.samestat(facts, path.stat()):
            raise OSError(f"{path} belongs to another download")
    except OSError:
        file.close()
        raise
    file.seek(0, os.SEEK_END)
    return file
