# cython: language_level=3
"""The core of rqfast: the work for each operation.

The way of an operation: `Batcher.next_batch` puts it into a `Batch`, `Batch.request` makes a `Request`, `merge` makes the
`Program` of a transaction, `Program.replies` reads its result, and `Batch.resolve` gives each operation its own.

The core handles bytes, rows and opaque futures (anything with `done`, `set_result` and `set_exception`). It does no
I/O, starts no threads and reads no clock. Sending, waiting and retrying are in Python, in `rqfast.dispatch` and
`rqfast.backends`.
"""

cimport cython
from cpython.object cimport PyObject
from cpython.pyport cimport PY_SSIZE_T_MAX
from cpython.ref cimport Py_INCREF
from libc.limits cimport INT_MAX, LLONG_MAX
from libc.math cimport INFINITY
from libc.stdint cimport uint64_t

cdef extern from "Python.h":
    PyObject* PyDict_GetItemWithError(object mapping, object key) except? NULL
    long PyLong_AsLongAndOverflow(object value, int* overflow) except? -1
    long long PyLong_AsLongLongAndOverflow(object value, int* overflow) except? -1

import re
from bisect import bisect_left
from collections import deque
from copy import copy as copy_error
from operator import attrgetter
from types import GenericAlias

import orjson

from rqfast.errors import (
    Closed, ConfigError, DiskError, DuplicateMessage, InvalidMessage, LeaseLost, MalformedReply, NoResults, OutcomeUnknown,
    OutOfOrder, RqfastError, SchemaError, StatementError, TransactionRefused, Unavailable, ZstdMissing,
)
from rqfast.texts.extras import how_to_install

cdef object _dumps = orjson.dumps
cdef object _loads = orjson.loads
cdef object _Fragment = orjson.Fragment

include "core/json_numbers.pxi"
include "core/iso_times.pxi"
include "core/json_values.pxi"
include "core/columns.pxi"
include "core/wire.pxi"
include "core/compression.pxi"
include "core/lease.pxi"
include "core/operations.pxi"
include "core/free_list.pxi"
include "core/operation_queue.pxi"
include "core/transaction.pxi"
include "core/deadlines.pxi"
include "core/publish_arguments.pxi"
include "core/streams.pxi"
include "core/bookmark.pxi"
include "core/row_stream.pxi"
include "core/json_strings.pxi"
include "core/json_rows.pxi"
include "core/json_acks.pxi"
include "core/json_fields.pxi"
include "core/bound_events.pxi"
include "core/admin.pxi"
include "core/request.pxi"
include "core/claimed_rows.pxi"
include "core/client_state.pxi"
include "core/statements.pxi"
include "core/program.pxi"
include "core/stored.pxi"
include "core/lone.pxi"
include "core/single.pxi"
include "core/batch.pxi"
include "core/short_forms.pxi"
include "core/unfinished.pxi"
include "core/waiting_calls.pxi"
include "core/batch_filler.pxi"
include "core/batcher.pxi"
include "core/claim_future.pxi"
include "core/futures.pxi"
include "core/submit.pxi"
include "core/atomic.pxi"
include "core/json_body.pxi"
include "core/hub_messages.pxi"
