"""What the machine that runs the tests adds to the product's output."""
import re

FULL_DISK = re.compile(r"^(?:Warning: the disk of .* is \d+% full, with .* free\n)+  .*\n", re.MULTILINE)


def without_full_disk(status: str) -> str:
    """The output of `cluster status` as it would be if the machine's own disk had more room. Other warnings stay."""
    rest = FULL_DISK.sub("", status)
    if rest == status or "Warning: " in rest:
        return status
    return re.sub(r"No problems found, but see the \d+ warnings? above\.", "No problems found.", rest)
