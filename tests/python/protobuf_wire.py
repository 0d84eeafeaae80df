"""Encodes and decodes the messages of admin calls by field number, without their definitions."""

import struct
from collections import defaultdict


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def encode(fields):
    """Encodes a dictionary of field numbers to integers, strings and dictionaries. A list repeats its field."""

    def field(number, value):
        if isinstance(value, list):
            return b"".join(field(number, element) for element in value)
        if isinstance(value, int):
            return varint(number << 3) + varint(value)
        body = value.encode() if isinstance(value, str) else encode(value)
        return varint(number << 3 | 2) + varint(len(body)) + body

    return b"".join(field(*entry) for entry in fields.items())


def decode(data):
    """Decodes a protobuf message into a list of values for each field number. Nested messages stay bytes."""
    fields, position = defaultdict(list), 0

    def take(count):
        nonlocal position
        position += count
        return data[position - count : position]

    def take_varint():
        (byte,) = take(1)
        return byte if byte < 128 else byte & 127 | take_varint() << 7

    while position < len(data):
        number, kind = divmod(take_varint(), 8)
        fields[number].append(take_varint() if kind == 0 else take(take_varint() if kind == 2 else {1: 8, 5: 4}[kind]))
    return fields


def frame(message):
    """Prefixes an encoded message with the header of a gRPC frame."""
    return struct.pack(">BI", 0, len(message)) + message
