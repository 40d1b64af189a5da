# Checks and encodes the arguments of a publish.

from cpython.unicode cimport PyUnicode_Check
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.string cimport memchr, memcpy

cdef extern from "Python.h":
    const char* PyUnicode_AsUTF8AndSize(object text, Py_ssize_t* size) except NULL

cdef Py_ssize_t _utf8_size(str text, str argument) except -1:
    cdef Py_ssize_t size
    try:
        PyUnicode_AsUTF8AndSize(text, &size)
    except UnicodeEncodeError:
        raise InvalidMessage(
            f"{argument} contains a lone surrogate, which cannot be stored", argument) from None
    return size


cpdef str check_id(value, str argument):
    """Return `value` if it can be a group, worker or dedup id: a str of 1 to 1,024 bytes in UTF-8, without NUL.

    Before version 3.42, the JSON functions of SQLite cut text at a NUL. Two groups would then become one.
    """
    cdef Py_ssize_t size
    cdef const char* text
    if not PyUnicode_Check(value):
        raise TypeError(f"{argument} must be a str, got {type(value).__name__}")
    size = _length_of(<PyObject*>value)
    if size > LONG_TEXT:
        raise InvalidMessage(f"{argument} must have 1 to 1,024 bytes in UTF-8, got {size:,} or more", argument)
    if type(value) is not str:
        value = str.__str__(value)
    size = _utf8_size(value, argument)
    if size == 0 or size > 1024:
        raise InvalidMessage(f"{argument} must have 1 to 1,024 bytes in UTF-8, got {size:,}", argument)
    text = PyUnicode_AsUTF8AndSize(value, NULL)
    if memchr(text, 0, size) != NULL:
        raise InvalidMessage(f"{argument} must not contain a NUL character", argument)
    return value


cdef bytes _encoded(object event, object encode):
    if type(event) is bytes:
        return _checked_json(<bytes>event, "event must be JSON text if it is bytes")
    if type(event) is JsonText:
        return (<JsonText>event).data
    return _event_json(event, STRICT) if encode is None else _encoded_by_user(encode(event))


cdef bytes _checked_json(bytes data, str rule):
    if len(data) > MAX_EVENT:
        raise _event_too_large(f"{len(data):,}")
    try:
        load_json(data)
        data.decode("utf-8")
    except ValueError as error:
        raise_interrupt(error)
        raise InvalidMessage(f"{rule}: {error}", "event") from None
    return data


cdef bytes _encoded_by_user(object encoded, bint check=True):
    cdef bytes data
    if type(encoded) is bytes:
        data = encoded
    elif isinstance(encoded, str):
        if _text_size(<PyObject*>encoded, MAX_EVENT) > MAX_EVENT + SIZE_MARGIN:
            raise _event_too_large("more")
        try:
            data = encoded.encode("utf-8")
        except UnicodeEncodeError as error:
            raise InvalidMessage(f"the encoded event cannot be stored: {error}", "event") from None
    else:
        raise TypeError(f"encode= must return JSON text as str or bytes, got {type(encoded).__name__}")
    # Bytes are checked even without `check`. Invalid UTF-8 in one event would fail all calls of its batch.
    return _checked_json(data, "the encoded event must be JSON text") if check or type(encoded) is bytes else data


cdef Publish _simple_publish(str group, bytes data):
    # A message with a group and an event only. `__new__` sets the other fields to 0 or None.
    if len(data) > MAX_EVENT:
        raise _event_too_large(f"{len(data):,}")
    if PyBytes_AS_STRING(data)[0] == c'z':
        # A stored event that begins with 'z' is read as compressed. Valid JSON never begins so, but nobody has checked the text
        # of an orjson.Fragment or of `model_dump_json`.
        raise InvalidMessage("event must be JSON text, got text that begins with 'z'", "event")
    cdef Publish call = Publish.__new__(Publish)
    call.group = group
    # Copy the bytes, because orjson does not shrink the buffer of its result. Waiting messages would use several times the
    # memory that the limit of the streams counts. https://github.com/home-assistant/core/pull/181245 describes the cause.
    call.data = PyBytes_FromStringAndSize(PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
    call.size = len(data) + len(group) + 16
    return call


def make_publish(group_id, event, *, encode=None, int priority=0, double delay=0.0, long long rank=0, headers=None,
                 dedup_id=None, key=None, int if_waiting=ALWAYS_PUBLISH, double expires=0.0, bint per_group=False):
    """Return a `Publish`. The caller has checked priority, delay, rank, headers (JSON text or None) and the rest.

    With `per_group`, the dedup id counts only in its group. A message with `if_waiting` needs a unique dedup id.
    """
    cdef str group = check_id(group_id, "group_id")
    cdef Publish call = _simple_publish(group, _encoded(event, encode))
    call.priority = priority
    call.delay = delay
    call.rank = rank
    call.headers = headers
    if headers is not None:
        call.size += len(<str>headers)
    if dedup_id is not None:
        call.dedup_id = check_id(dedup_id, "dedup_id")
        if per_group:
            call.dedup_id = _json([group, call.dedup_id])
    if key is not None:
        call.key = check_id(key, "key")
        call.size += len(call.key)
    call.if_waiting = if_waiting
    call.expires = expires
    return call


cdef object _ZERO = 0


cdef inline int _small_int(object value, int most):
    # Return an int from 0 to `most`, or -1 for anything else.
    cdef long found
    cdef int overflow = 0
    if type(value) is not int:
        return -1
    found = PyLong_AsLongAndOverflow(value, &overflow)
    return <int>found if overflow == 0 and 0 <= found <= most else -1


cpdef Publish make_simple_publish(group_id, event, priority, delay, rank, headers, dedup_id, key, encode):
    """Return a `Publish` for unchecked arguments, or None if they need the full checks in Python."""
    cdef Publish call
    cdef int level = 0 if priority is _ZERO else _small_int(priority, 4)
    if (level < 0 or type(group_id) is not str or delay is not _ZERO or rank is not _ZERO or headers is not None
            or dedup_id is not None or key is not None):
        return None
    check_id(group_id, "group_id")
    call = _simple_publish(<str>group_id, _encoded(event, encode))
    call.priority = level
    return call


def collect_results(future, list calls not None, double deadline):
    """Deliver the results of these operations to `future` as one list."""
    cdef ResultList many = ResultList(future, len(calls))
    cdef Operation call
    cdef Py_ssize_t position = 0
    for call in calls:
        call.many = many
        call.pos = position
        _set_deadline(call, deadline)
        position += 1
