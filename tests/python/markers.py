"""Searches files for marker texts: as they are, in base64, and inside the LZ4 blocks of RocksDB's SST files."""

import base64

# RocksDB follows each block with a type byte and a checksum.
TRAILER_BYTES = 5
BLOCK_BYTES_MAX = 1 << 20


def encodings(marker):
    """Returns the marker, and the part of its base64 that is the same at each of the three possible alignments."""
    return [marker, *(base64.b64encode(marker[skip:])[:-4] for skip in range(3))]


def read_length(data, at, length):
    """Extends a four-bit length of LZ4. Returns the length and the next position."""
    more = 255 if length == 15 else 0
    while more == 255:
        more, at = data[at], at + 1
        length += more
    return length, at


def lz4_block(data, at):
    """Decodes a size (varint) and an LZ4 block at `at`. Returns the content and the block's end, or None."""
    size, shift, out = 0, 0, bytearray()
    try:
        while shift == 0 or data[at - 1] & 0x80 and shift < 28:
            size, shift, at = size | (data[at] & 0x7F) << shift, shift + 7, at + 1
        while 0 < size <= BLOCK_BYTES_MAX:
            token = data[at]
            length, at = read_length(data, at + 1, token >> 4)
            out, at = out + data[at : at + length], at + length
            if len(out) >= size:
                return (bytes(out), at) if len(out) == size else None
            distance = data[at] | data[at + 1] << 8
            if not 0 < distance <= len(out):
                return None
            length, at = read_length(data, at + 2, token & 15)
            out += (out[-distance:] * ((length + 4) // distance + 1))[: length + 4]
    except IndexError:
        pass
    return None


def decompressed(data):
    """Returns the content of everything in `data` that decodes as a compressed block, at any offset."""
    blocks, at = [], 0
    while at < len(data):
        block = lz4_block(data, at)
        # Random bytes can look like a tiny block, which must not hide a real one that overlaps it.
        if block and len(block[0]) > 64:
            blocks.append(block[0])
            at = block[1] + TRAILER_BYTES
        else:
            at += 1
    return b"".join(blocks)


def find(markers, *paths):
    """Returns (marker's name, file) for each match at or below `paths`. `markers` maps names to bytes."""
    found = set()
    for file in (file for path in paths for file in [path, *path.rglob("*")] if file.is_file()):
        # Most of a Raft log segment is preallocated zeros.
        data = file.read_bytes().rstrip(b"\0")
        if file.suffix in (".sst", ".ingest"):
            data += decompressed(data)
        found |= {(name, file) for name, marker in markers.items() if any(form in data for form in encodings(marker))}
    return sorted(found)
