"""A build backend (PEP 517) whose wheel has the metadata of a local package, and none of its code."""

import os
import re
import zipfile


def build_wheel(wheel_directory: str, *_: object, **__: object) -> str:
    with open("grey_stub.txt", encoding="utf-8") as file:
        metadata = file.read()
    fields = dict(line.split(": ", 1) for line in metadata.splitlines())
    # A file name cannot have a hyphen in its version. `1.0-2` means `1.0.post2`.
    version = re.sub(r"^([\d.]+)-(?=\d)", r"\1.post", fields["Version"]).replace("-", "_")
    stem = re.sub(r"[-_.]+", "_", fields["Name"]).lower() + "-" + version
    files = {
        "METADATA": metadata,
        "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "GREY_STUB": "",
    }
    files["RECORD"] = "".join(f"{stem}.dist-info/{name},,\n" for name in [*files, "RECORD"])
    wheel_name = f"{stem}-py3-none-any.whl"
    with zipfile.ZipFile(os.path.join(wheel_directory, wheel_name), "w") as wheel:
        for name, content in files.items():
            wheel.writestr(f"{stem}.dist-info/{name}", content)
    return wheel_name


build_editable = build_wheel
