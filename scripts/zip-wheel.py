"""Zips a folder with the files of a wheel, and adds the list of their hashes: `zip-wheel.py FOLDER WHEEL`."""

import base64
import hashlib
import sys
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile


def main(tree: Path, wheel: Path) -> None:
    [info] = tree.glob("*.dist-info")
    record = info / "RECORD"
    files = sorted(path for path in tree.rglob("*") if path.is_file())
    lines = []
    for file in files:
        content = file.read_bytes()
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        lines.append(f"{file.relative_to(tree)},sha256={digest},{len(content)}\n")
    record.write_text("".join(lines) + f"{record.relative_to(tree)},,\n")
    with ZipFile(wheel, "w", ZIP_DEFLATED) as archive:
        for file in [*files, record]:
            # This keeps the mode, from which installers learn that the program is executable.
            archive.write(file, file.relative_to(tree))


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
