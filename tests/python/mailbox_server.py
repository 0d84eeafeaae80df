"""An SMTP server on loopback that keeps the mail it receives."""

import email
import email.policy
import re

from aiosmtpd.controller import Controller

from cluster import free_ports

SENDER = "Tests <no-reply@example.com>"


class Mailbox:
    """A context manager. It refuses recipients whose name starts with `refused`. `more` goes to aiosmtpd's `SMTP`."""

    def __init__(self, **more):
        (self.port,), self.mails = free_ports(1), []
        self.flags = ["--smtp", f"smtp://127.0.0.1:{self.port}", "--smtp-from", SENDER]
        self.controller = Controller(self, hostname="127.0.0.1", port=self.port, ready_timeout=60, **more)

    async def handle_DATA(self, server, session, envelope):
        if envelope.rcpt_tos[0].startswith("refused"):
            return "550 No such user"
        self.mails.append(email.message_from_bytes(envelope.content, policy=email.policy.default))
        return "250 OK"

    def last(self, address):
        """Returns the newest mail to `address`. It has arrived when the call that sends it returns."""
        return next(mail for mail in reversed(self.mails) if mail["To"] == address)

    def code(self, address):
        return re.search(r"\b\d{6}\b", self.last(address).get_content())[0]

    def __enter__(self):
        self.controller.start()
        return self

    def __exit__(self, *_):
        self.controller.stop()
