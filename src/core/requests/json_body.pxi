# Request and reply encoding.

from rqfast.encoding.json_forms import ORJSON_NO_MEMORY as _ORJSON_NO_MEMORY


def encode_program(list program not None):
    """Encode a program whose statements come from `StatementTexts(..., as_json=True)`."""
    return _dumps(program)


cpdef object load_reply(object text):
    """Parse JSON that carries events as strings. A lack of memory must fail one event, and not the whole reply."""
    try:
        return _loads(text)
    except ValueError as error:
        if not str(error).startswith(_ORJSON_NO_MEMORY):
            raise
    # orjson reserves about twelve times the length, and `json` only what the values need.
    try:
        return json.loads(text)
    except (MemoryError, RecursionError):
        raise ValueError(f"not enough memory to parse {len(text)} bytes; give the process more memory") from None


def decode_reply(bytes body not None):
    """Return (results, error): one result per statement, and the error text of the whole request or None.

    Raise `MalformedReply` if the body is not a valid reply.
    """
    try:
        reply = load_reply(body)
    except ValueError as error:
        raise MalformedReply(f"not JSON: {error}") from None
    if type(reply) is not dict:
        raise MalformedReply("not a JSON object")
    error = reply.get("error")
    if error is not None:
        return [], str(error)
    results = reply.get("results")
    if type(results) is not list:
        raise MalformedReply("no results")
    for slot in results:
        if type(slot) is not dict:
            raise MalformedReply("a result is not an object")
    return results, None


def slot_errors(list results not None):
    """Return the statement errors as a list of (position, text)."""
    cdef list found = []
    cdef Py_ssize_t at = 0
    for slot in results:
        if "error" in <dict>slot:
            found.append((at, str((<dict>slot)["error"])))
        at += 1
    return found


def result_rows(list results not None):
    """Return the rows of each result, or None for a result without rows and columns."""
    cdef list found = []
    for slot in results:
        rows = (<dict>slot).get("values")
        if rows is None:
            rows = [] if "columns" in <dict>slot else None
        elif type(rows) is not list:
            raise MalformedReply("the rows of a result are not a list")
        for row in rows or ():
            if type(row) is not list:
                raise MalformedReply("a row is not a list")
        found.append(rows)
    return found
