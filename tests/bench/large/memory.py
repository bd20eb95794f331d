"""The most resident memory that a process had: the kernel's own figure, VmHWM."""
import pathlib


def reset_peak(pid: int | str) -> None:
    """It begins anew, with what is resident now."""
    pathlib.Path(f"/proc/{pid}/clear_refs").write_text("5")


def peak_bytes(pid: int | str) -> int:
    for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) * 1024
    raise ProcessLookupError(f"process {pid} has no memory")
