"""What all checks use: where they write, and how they say what is wrong."""

PREFIX = b"clients/python/"


class Skipped(Exception):
    """Why a check does not apply to the server."""


def expect(holds, what, got):
    if not holds:
        raise AssertionError(f"{what}: got {got}")
