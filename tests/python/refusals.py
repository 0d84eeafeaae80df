"""Asserts that a call fails with a given error."""

import contextlib

import pytest
from botocore.exceptions import ClientError


class Refusal:
    code = message = response = None


@contextlib.contextmanager
def refused(code, text=None):
    """Asserts that the block raises a ClientError with `code`, and with a message that contains `text`."""
    refusal = Refusal()
    with pytest.raises(ClientError) as caught:
        yield refusal
    refusal.response = caught.value.response
    refusal.code, refusal.message = (refusal.response["Error"].get(name) for name in ("Code", "Message"))
    assert refusal.code == code, refusal.message
    if text is not None:
        assert text in refusal.message
