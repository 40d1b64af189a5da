# Compressed events. Their format is "zstd:SIZE:BASE64" (docs/reference/producers.md). No JSON text begins like that.

from binascii import a2b_base64, b2a_base64
from importlib import import_module

cdef enum:
    # A cluster replicates this in about a second.
    MAX_EVENT = 16 << 20
    MAX_EVENT_BITS = 24
    # Smaller events save too few bytes for the time that it takes.
    MIN_COMPRESSED = 1024

MAX_EVENT_SIZE = MAX_EVENT

cdef object _match_head = re.compile(r"zstd:([0-9]{1,8}):").match
cdef object _zstd = None
# A call takes a compressor for itself. The lock of a shared one could stay locked in a forked child.
cdef list _idle_compressors = []


cpdef object load_zstd(str purpose):
    """Return the zstd module, or raise `ZstdMissing`. `purpose` begins the text of that error."""
    global _zstd
    if _zstd is None:
        try:
            _zstd = import_module("compression.zstd")
        except ImportError as error:
            raise ZstdMissing(f"{purpose} needs zstd; use a Python that has the module compression.zstd") from error
    return _zstd


cdef object _take_compressor():
    if _idle_compressors:
        return _idle_compressors.pop()
    zstd = load_zstd("compress=True")
    # Without a checksum, a damaged event could become another value.
    return zstd.ZstdCompressor(
        options={zstd.CompressionParameter.compression_level: 1, zstd.CompressionParameter.checksum_flag: 1})


cdef bytes _packed(bytes data):
    # Return the compressed form of an event, or the event itself unless that saves an eighth.
    cdef Py_ssize_t size = len(data)
    if size < MIN_COMPRESSED:
        return data
    compressor = _take_compressor()
    frame = compressor.compress(data, compressor.FLUSH_FRAME)
    _idle_compressors.append(compressor)
    cdef bytes packed = b"zstd:%d:%b" % (size, b2a_base64(frame, newline=False))
    return packed if len(packed) <= size - size // 8 else data


cdef inline bint _is_packed(object stored) except -1:
    return type(stored) is str and (<str>stored).startswith("zstd:")


cdef Py_ssize_t _unpacked_size(object stored) except -1:
    # Return about how large an event is, without unpacking it.
    head = _match_head(stored) if _is_packed(stored) else None
    return len(stored) if head is None else min(int(head[1]), MAX_EVENT)


cpdef object unpack_event(object stored):
    """Return the JSON text of a stored event. All readers of events use this function.

    Raises:
        ValueError: the event is damaged.
        ZstdMissing: the event is compressed, and this process cannot unpack it.
    """
    if not _is_packed(stored):
        return stored
    head = _match_head(stored)
    if head is None or int(head[1]) > MAX_EVENT:
        raise ValueError(f"the compressed event is damaged: it must state a size of at most {MAX_EVENT:,} bytes")
    cdef Py_ssize_t size = int(head[1])
    zstd = load_zstd("reading a compressed event")
    decompressor = zstd.ZstdDecompressor(options={zstd.DecompressionParameter.window_log_max: MAX_EVENT_BITS})
    try:
        data = decompressor.decompress(a2b_base64(stored[head.end():], strict_mode=True), size + 1)
        if len(data) != size or not decompressor.eof or decompressor.unused_data:
            raise ValueError(f"it must be one frame with {size:,} bytes")
        text = data.decode()
        if _is_packed(text):
            raise ValueError("it is compressed twice")
    except (ValueError, zstd.ZstdError) as error:
        raise_interrupt(error)
        raise ValueError(f"the compressed event is damaged: {error}") from None
    return text
