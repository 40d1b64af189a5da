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
from rqfast.interrupts import raise_interrupt, suspected_interrupt

cdef object _dumps = orjson.dumps
cdef object _loads = orjson.loads
cdef object _Fragment = orjson.Fragment

# JSON: the events of users, and the rows of their tables.
include "core/json/json_numbers.pxi"
include "core/json/iso_times.pxi"
include "core/json/survey.pxi"
include "core/json/json_values.pxi"
include "core/json/columns.pxi"
include "core/json/compression.pxi"
include "core/json/kept_values.pxi"

# Calls: an operation for each call, with its checked arguments and its times.
include "core/calls/lease.pxi"
include "core/calls/claim_options.pxi"
include "core/calls/operations.pxi"
include "core/calls/free_list.pxi"
include "core/calls/transaction.pxi"
include "core/calls/deadlines.pxi"
include "core/calls/publish_arguments.pxi"
include "core/calls/admin.pxi"

# Producers: streams of messages whose callers do not wait for each commit.
include "core/producers/streams.pxi"
include "core/producers/bookmark.pxi"
include "core/producers/seq_runs.pxi"
include "core/producers/row_stream.pxi"

# Batching: which operations share a request, and which result each gets.
include "core/batching/operation_queue.pxi"
include "core/batching/waiting_calls.pxi"
include "core/batching/unfinished.pxi"
include "core/batching/batch_filler.pxi"
include "core/batching/batcher.pxi"
include "core/batching/batch.pxi"

# Requests: the statements and parameters of a batch, and the rows of its reply.
include "core/requests/wire.pxi"
include "core/requests/json_strings.pxi"
include "core/requests/json_rows.pxi"
include "core/requests/json_acks.pxi"
include "core/requests/json_fields.pxi"
include "core/requests/bound_events.pxi"
include "core/requests/request.pxi"
include "core/requests/claimed_rows.pxi"
include "core/requests/client_state.pxi"
include "core/requests/statements.pxi"
include "core/requests/program.pxi"
include "core/requests/stored.pxi"
include "core/requests/lone.pxi"
include "core/requests/single.pxi"
include "core/requests/short_forms.pxi"
include "core/requests/json_body.pxi"
include "core/requests/hub_messages.pxi"

# Futures: how calls enter the core, and how their results reach tasks and threads.
include "core/futures/claim_future.pxi"
include "core/futures/futures.pxi"
include "core/futures/submit.pxi"
include "core/futures/atomic.pxi"
